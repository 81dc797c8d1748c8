'use strict'

// The lines that `ls` and `watch` make of locks, and the patterns that choose them.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { jsonLines } = require('../../lib/cli/json.js')
const { matches } = require('../../lib/cli/pattern.js')
const { lockTable } = require('../../lib/cli/table.js')
const { columnsOf, fit } = require('../../lib/cli/width.js')

const lock = (name) => ({ name, mode: 'exclusive', owner: 'ada', fencingToken: 1, remaining: 1000 })
const linesOf = (...names) => [...lockTable({ held: names.map(lock), pending: [] }).lines]

test('columns are in line whatever the letters are', () => {
  const names = [
    'job',
    '請求書',
    '한국어',
    'ｆｕｌｌ',
    'ｶﾅ',
    'e\u0301',
    '👩‍💻',
    '❤️',
    '❤',
    '👍🏽',
    '🇩🇪',
    '1️⃣',
  ]
  const widths = [3, 6, 6, 8, 2, 1, 2, 2, 1, 2, 2, 2]

  assert.deepEqual(names.map(columnsOf), widths)
  for (const line of linesOf(...names, 'a longer name').slice(1)) {
    assert.equal(columnsOf(line.split(' exclusive')[0]), 'a longer name '.length, line)
  }
})

test('a text that is too long loses its middle, and never takes more columns than it may', () => {
  assert.equal(fit('invoice-export:customer-17', 17), 'invoice-exp…er-17')
  for (let most = 1; most < 20; most++) {
    const columns = columnsOf(fit('a漢字👩‍💻字e\u0301字字z', most))
    assert.ok(columns <= most && columns >= Math.min(most - 2, 12), `${columns} of ${most}`)
  }
})

test('names that differ in a space at the end look different', () => {
  const [, ...lines] = linesOf('a', 'a ', ' a', ' ')

  assert.deepEqual(lines.map((line) => line.split(' ')[0]).sort(), ['a', 'a�', '�', '�a'])
})

test('a name of a million letters is shown in short, and leaves the other lines alone', () => {
  const [head, ...lines] = linesOf('a', 'b', 'long-'.repeat(2e5), 'z')

  assert.ok(head.length < 80 && lines[0].length < 80, head)
  assert.match(lines[2], /^long-.{150,200}long- {2}exclusive {2}ada/)
  assert.match(lines[3], /^z +exclusive +ada/)
})

test('there may be more locks than a function takes arguments', () => {
  const names = Array.from({ length: 150_000 }, (_, number) => `job:${number}`)

  const { lines } = lockTable({ held: names.map(lock), pending: names.map((name) => ({ name })) })
  let count = 0
  while (!lines.next().done) count++
  assert.equal(count, names.length + 1)
})

test('JSON that is written line by line is the same as in one piece', () => {
  const some = [lock('a\nb'), { deep: [1, { a: [] }] }]

  for (const document of [
    { held: some, pending: [] },
    { name: 'a', held: [], pending: some },
  ]) {
    assert.equal([...jsonLines(document)].join('\n'), JSON.stringify(document, null, 2))
  }
})

test('JSON is made as somebody reads it, since that of many locks is longer than any text', () => {
  let made = 0
  const held = Array.from({ length: 9 }, () => ({ toJSON: () => ++made }))

  const lines = jsonLines({ held, pending: [] })

  assert.deepEqual(
    [1, 2, 3].map(() => lines.next().value),
    ['{', '  "held": [', '    1,'],
  )
  assert.equal(made, 1)
})

test('a pattern with many stars is compared with a long name at once', () => {
  const name = 'a'.repeat(1e6)

  assert.ok(!matches(`${'*a'.repeat(50)}*b`)(name))
  assert.ok(matches(`${'*a'.repeat(50)}*`)(name))
})
