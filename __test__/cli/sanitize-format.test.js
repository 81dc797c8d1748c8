'use strict'

// Names and owners are anybody's texts: what makes them safe to show, and loses nothing in JSON.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { printable, printableJson } = require('../../lib/format/sanitize.js')
const { TRICKS, isHonest, isSafe, texts } = require('../support/unsafe-strings.js')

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
    assert.equal(printable(name), name)
    assert.equal(printableJson(name), `"${name}"`)
  }
})

test('each trick is replaced in a text, and escaped in JSON', () => {
  for (const [trick, text] of Object.entries(TRICKS)) {
    assert.ok(!isSafe(text), `${trick} is none`)

    const shown = printable(`web${text}1`)

    assert.ok(isSafe(shown), `${trick}: ${JSON.stringify(shown)}`)
    assert.match(shown, /^web.*�.*1$/u, trick)
    const json = printableJson({ text }, 2)
    assert.ok(isHonest(json.replaceAll('\n', '')), `${trick}: ${json}`)
    assert.deepEqual(JSON.parse(json), { text })
  }
})

test('any mixture of letters and tricks becomes one safe line, and comes back from JSON', () => {
  for (const text of texts(2000)) {
    assert.ok(isSafe(printable(text)), JSON.stringify(text))
    const json = printableJson([text])
    assert.ok(isHonest(json), json)
    assert.deepEqual(JSON.parse(json), [text])
  }
})

test('of a long text, its beginning and its end are shown', () => {
  const shown = printable(`first${'🔒'.repeat(1e6)}last`, 100)

  assert.match(shown, /^first🔒+…🔒+last$/u)
  assert.ok(shown.length <= 100 && shown.length > 90, shown.length)
})
