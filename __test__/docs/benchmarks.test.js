'use strict'

// The figures in docs/benchmarks.md and README.md, and the statistics behind them.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const { test } = require('node:test')
const { compare } = require('../../bench/comparison.js')
const { PUBLISHED_RUNS, generatePages } = require('../../bench/pages.js')
const { median } = require('../../bench/statistics.js')
const { WORKLOADS } = require('../../bench/workloads.js')

test('the tables and the chart show the saved runs', async () => {
  const pages = await generatePages(PUBLISHED_RUNS.map((file) => require(file)))

  assert.equal(pages.size, 3)
  for (const [file, text] of pages) {
    assert.deepEqual(fs.readFileSync(file, 'utf8').split('\n'), text.split('\n'))
  }
})

test('the method names the version that was measured', async () => {
  const saved = PUBLISHED_RUNS.map((file) => ({ ...require(file), version: '3.1.4' }))

  const [, page] = (await generatePages(saved)).values()

  assert.match(page.split('## Method')[1], /dist-lock 3\.1\.4/)
})

test('the README and the chart show measured medians, not multiples of the baseline', async () => {
  const saved = PUBLISHED_RUNS.map((file) => require(file))
  const [id] = WORKLOADS.fleet.contenders
  const waits = saved.flatMap(({ samples }) => samples.fleet[id].map(({ tailWait }) => tailWait))
  const measured = median(waits).toLocaleString('en', { maximumSignificantDigits: 3 })

  const [chart, , readme] = (await generatePages(saved)).values()

  assert.equal(readme.match(/99th percentile, ms *\| *(\S+)/)[1], measured)
  assert.ok(chart.includes(`>${measured}</text>`))
})

test('the chart names the client of a peer that does not use auto-pipelining', async () => {
  const [chart] = (await generatePages(PUBLISHED_RUNS.map((file) => require(file)))).values()

  const panel = chart.split('font-weight="bold"').find((text) => text.includes('auto-pipelining'))

  assert.match(panel, />version 2, node-redis 3</)
  assert.match(panel, />redis-semaphore, default ioredis</)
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
