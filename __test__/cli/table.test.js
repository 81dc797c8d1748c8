'use strict'

// The table and JSON output of `ls` and `watch`, and name patterns.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { jsonLines } = require('../../lib/cli/json.js')
const { matches } = require('../../lib/cli/pattern.js')
const { lockTable } = require('../../lib/cli/table.js')
const { columnsOf, fit } = require('../../lib/cli/width.js')

const lock = (name) => ({ name, mode: 'exclusive', owner: 'ada', fencingToken: 1, remaining: 1000 })
const linesOf = (...names) => [...lockTable({ held: names.map(lock), pending: [] }).lines]

test('columns are aligned for wide and combining characters', () => {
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

test('a long string is elided in the middle, and never exceeds its width', () => {
  assert.equal(fit('invoice-export:customer-17', 17), 'invoice-exp…er-17')
  for (let maxColumns = 1; maxColumns < 20; maxColumns++) {
    const columns = columnsOf(fit('a漢字👩‍💻字e\u0301字字z', maxColumns))
    assert.ok(
      columns <= maxColumns && columns >= Math.min(maxColumns - 2, 12),
      `${columns} of ${maxColumns}`,
    )
  }
})

test('names that differ only in surrounding spaces look different', () => {
  const [, ...lines] = linesOf('a', 'a ', ' a', ' ')

  assert.deepEqual(lines.map((line) => line.split(' ')[0]).sort(), ['a', 'a�', '�', '�a'])
})

test('a name of a million characters is shortened, and does not widen other rows', () => {
  const [head, ...lines] = linesOf('a', 'b', 'long-'.repeat(2e5), 'z')

  assert.ok(head.length < 80 && lines[0].length < 80, head)
  assert.match(lines[2], /^long-.{150,200}long- {2}exclusive {2}ada/)
  assert.match(lines[3], /^z +exclusive +ada/)
})

test('in 80 columns, the live table keeps the age and hides the token', () => {
  const held = [{ ...lock('invoice-export:17'), owner: 'web-5d8c7b9f6-x2x7q:1', age: 90_000 }]
  held[0].fencingToken = 1795460606291591

  const [head, row] = lockTable({ held, pending: [] }, { rows: 20, columns: 80 }).lines

  assert.deepEqual(head.split(/ {2,}/), ['RESOURCE', 'MODE', 'OWNER', 'ENDS IN', 'WAITING', 'AGE'])
  assert.ok(row.length <= 80 && row.endsWith('1 m 30 s'), row)
})

test('the table handles more locks than the argument limit of a function', () => {
  const names = Array.from({ length: 150_000 }, (_, number) => `job:${number}`)

  const { lines } = lockTable({ held: names.map(lock), pending: names.map((name) => ({ name })) })
  let count = 0
  while (!lines.next().done) count++
  assert.equal(count, names.length + 1)
})

test('streamed JSON equals the output of JSON.stringify', () => {
  const some = [lock('a\nb'), { deep: [1, { a: [] }] }]

  for (const document of [
    { held: some, pending: [] },
    { name: 'a', held: [], pending: some },
  ]) {
    assert.equal([...jsonLines(document)].join('\n'), JSON.stringify(document, null, 2))
  }
})

test('JSON is generated lazily, because it may exceed the maximum string length', () => {
  let made = 0
  const held = Array.from({ length: 9 }, () => ({ toJSON: () => ++made }))

  const lines = jsonLines({ held, pending: [] })

  assert.deepEqual(
    [1, 2, 3].map(() => lines.next().value),
    ['{', '  "held": [', '    1,'],
  )
  assert.equal(made, 1)
})

test('a pattern with many stars matches a long name without backtracking', () => {
  const name = 'a'.repeat(1e6)

  assert.ok(!matches(`${'*a'.repeat(50)}*b`)(name))
  assert.ok(matches(`${'*a'.repeat(50)}*`)(name))
})
