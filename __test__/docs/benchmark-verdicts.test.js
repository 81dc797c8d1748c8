'use strict'

// The statistics behind docs/benchmarks.md.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { compare, verdictOf } = require('../../bench/comparison.js')

test("a comparison has the median ratio of all rounds, and the range of the runs' medians", () => {
  const baseline = Array(3).fill([1, 10, 100])
  const values = [
    [1, 20, 900],
    [3, 40, 500],
    [6, 70, 800],
  ]

  assert.deepEqual(compare(values, baseline), { ratio: 5, low: 2, high: 7 })
})

for (const [low, high, better, expected] of [
  [0.9, 1.1, 'more', 'about equal'],
  [1.004, 1.05, 'more', 'about equal'],
  [0.89, 1.02, 'more', 'varies'],
  [0.95, 1.44, 'less', 'varies'],
  [1.01, 1.05, 'more', 'faster'],
  [1.01, 1.05, 'less', 'slower'],
  [0.5, 0.99, 'more', 'slower'],
  [0.5, 0.99, 'less', 'faster'],
]) {
  test(`${low} to ${high} is '${expected}' if ${better} is better`, () => {
    assert.equal(verdictOf({ low, high }, better), expected)
  })
}
