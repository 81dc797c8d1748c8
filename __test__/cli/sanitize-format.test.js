'use strict'

// Names and owners are anybody's texts: what makes them safe to show, and loses nothing in JSON.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { sanitize, sanitizedJson } = require('../../lib/format/sanitize.js')
const {
  UNSAFE_STRINGS,
  isSafeInJson,
  isSafe,
  randomStrings,
} = require('../support/unsafe-strings.js')

test('texts that hide nothing are shown as they are', () => {
  const names = [
    ...[
      'deploy:shop',
      'John Doe',
      '請求書の発行',
      'Đặt hàng',
      'שלום',
      'हिन्दी',
      '한국어',
      'e\u0301',
    ],
    ...['👩‍💻 dev', '❤️', '👍🏽', '1️⃣', '🇩🇪', '👨‍👩‍👧‍👦', '–'],
  ]

  for (const name of names) {
    assert.equal(sanitize(name), name)
    assert.equal(sanitizedJson(name), `"${name}"`)
  }
})

test('each trick is replaced in a text, and escaped in JSON', () => {
  for (const [trick, text] of Object.entries(UNSAFE_STRINGS)) {
    assert.ok(!isSafe(text), `${trick} is none`)

    const shown = sanitize(`web${text}1`)

    assert.ok(isSafe(shown), `${trick}: ${JSON.stringify(shown)}`)
    assert.match(shown, /^web.*�.*1$/u, trick)
    const json = sanitizedJson({ text }, 2)
    assert.ok(isSafeInJson(json.replaceAll('\n', '')), `${trick}: ${json}`)
    assert.deepEqual(JSON.parse(json), { text })
  }
})

test('any mixture of letters and tricks becomes one safe line, and comes back from JSON', () => {
  for (const text of randomStrings(2000)) {
    assert.ok(isSafe(sanitize(text)), JSON.stringify(text))
    const json = sanitizedJson([text])
    assert.ok(isSafeInJson(json), json)
    assert.deepEqual(JSON.parse(json), [text])
  }
})

test('of a long text, its beginning and its end are shown', () => {
  const shown = sanitize(`first${'🔒'.repeat(1e6)}last`, 100)

  assert.match(shown, /^first🔒+…🔒+last$/u)
  assert.ok(shown.length <= 100 && shown.length > 90, shown.length)
})
