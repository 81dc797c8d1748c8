'use strict'

const fs = require('node:fs')
const path = require('node:path')
const { drawBars } = require('./bars.js')
const { METRICS, resultsOf } = require('./libraries.js')
const { RESULTS } = require('./runs.js')

/** The charts of the manual. Rows are sorted by the first panel. */
const CHARTS = [
  {
    file: 'free-locks.svg',
    title: 'Uncontended locks per second',
    subtitle: 'Each caller acquires and releases its own lock in a loop.',
    panels: [
      { title: '1,000 concurrent callers', metric: METRICS.concurrent },
      { title: 'One caller', metric: METRICS.sequential },
    ],
  },
  {
    file: 'processes.svg',
    title: 'Eight processes competing for one lock',
    subtitle: 'Each process holds the lock for 1 ms, releases it and acquires it again.',
    panels: [
      { title: 'Longest wait', metric: METRICS.longestWait, unit: ' ms' },
      { title: 'Grants per second', metric: METRICS.grants },
    ],
  },
]

/** Writes each chart whose metrics have been measured. */
function drawPictures(runs) {
  for (const { file, panels, ...heading } of CHARTS) {
    const filled = panels.map(({ title, metric, unit = '' }) => ({
      title,
      note: `${metric.better} is better`,
      unit,
      results: resultsOf(runs, metric),
    }))
    if (filled.some(({ results }) => results.length === 0)) continue
    fs.writeFileSync(path.join(RESULTS, file), drawBars(heading, filled))
  }
}

module.exports = { drawPictures }
