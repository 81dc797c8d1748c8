'use strict'

// The figures in docs/benchmarks.md and README.md, and the statistics behind them.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const { test } = require('node:test')
const { compare, verdictOf } = require('../../bench/comparison.js')
const { PUBLISHED_RUNS, generatePages } = require('../../bench/pages.js')

test('the tables and the chart show the saved runs', async () => {
  const pages = await generatePages(PUBLISHED_RUNS.map((file) => require(file)))

  assert.equal(pages.size, 3)
  for (const [file, text] of pages) {
    assert.deepEqual(fs.readFileSync(file, 'utf8').split('\n'), text.split('\n'))
  }
})

test("a comparison has the median ratio of all rounds, and the range of the runs' medians", () => {
  const baseline = Array(3).fill([1, 10, 100])
  const values = [
    [1, 20, 900],
    [3, 40, 500],
    [6, 70, 800],
  ]

  assert.deepEqual(compare(values, baseline), { ratio: 5, low: 2, high: 7 })
})

for (const [ratio, low, high, better, expected] of [
  [1, 0.85, 1.154, 'more', 'about equal'],
  [1.1, 1.07, 1.12, 'more', 'about equal'],
  [0.9, 0.84, 0.95, 'more', 'varies'],
  [1.15, 1.1, 1.2, 'more', 'varies'],
  [1.3, 1.004, 1.44, 'less', 'varies'],
  [0.7, 0.6, 1, 'less', 'varies'],
  [1.16, 1.01, 1.2, 'more', 'faster'],
  [1.16, 1.01, 1.2, 'less', 'slower'],
  [0.84, 0.5, 0.99, 'more', 'slower'],
  [0.84, 0.5, 0.99, 'less', 'faster'],
]) {
  test(`${ratio} with the range ${low} to ${high} is '${expected}' if ${better} is better`, () => {
    assert.equal(verdictOf({ ratio, low, high }, better), expected)
  })
}
