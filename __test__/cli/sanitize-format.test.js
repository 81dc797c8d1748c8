'use strict'

// `sanitize` and `sanitizedJson`: untrusted strings are safe to display, and lossless in JSON.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { sanitize, sanitizedJson } = require('../../lib/format/sanitize.js')
const {
  UNSAFE_STRINGS,
  isSafeInJson,
  isSafe,
  randomStrings,
} = require('../support/unsafe-strings.js')

test('safe strings are unchanged', () => {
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

test('each unsafe sequence is replaced in text, and escaped in JSON', () => {
  for (const [kind, text] of Object.entries(UNSAFE_STRINGS)) {
    assert.ok(!isSafe(text), `${kind} is not unsafe`)

    const shown = sanitize(`web${text}1`)

    assert.ok(isSafe(shown), `${kind}: ${JSON.stringify(shown)}`)
    assert.match(shown, /^web.*�.*1$/u, kind)
    const json = sanitizedJson({ text }, 2)
    assert.ok(isSafeInJson(json.replaceAll('\n', '')), `${kind}: ${json}`)
    assert.deepEqual(JSON.parse(json), { text })
  }
})

test('a random string becomes one safe line, and round-trips through JSON', () => {
  for (const text of randomStrings(2000)) {
    assert.ok(isSafe(sanitize(text)), JSON.stringify(text))
    const json = sanitizedJson([text])
    assert.ok(isSafeInJson(json), json)
    assert.deepEqual(JSON.parse(json), [text])
  }
})

test('a long string keeps its start and end', () => {
  const shown = sanitize(`first${'🔒'.repeat(1e6)}last`, 100)

  assert.match(shown, /^first🔒+…🔒+last$/u)
  assert.ok(shown.length <= 100 && shown.length > 90, shown.length)
})
