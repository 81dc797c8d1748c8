// @ts-check
'use strict'

// The README's comparison of dist-lock with three alternatives.

const { formatValue } = require('./report.js')
const { labelOf, markdownTable, resultOf } = require('./tables.js')

const PEERS = ['version 2', 'redlock', 'redis-semaphore']
/** The first of these that a workload measures stands for dist-lock. */
const OURS_BY_PREFERENCE = ['request-signal', 'request', 'acquire']

/**
 * @typedef {{ title: string, cells: string[] }} Feature   from the source of the versions in package.json
 * @typedef {{ title: string, workload: string, key: string, unmeasured?: string }} Measurement
 *   `unmeasured` is the cell of a peer that the workload omits
 */

const ONLY_OURS = ['yes', 'no', 'no', 'no']

/** @type {(Feature | Measurement)[]} */
const ROWS = [
  { title: 'Grants in arrival order', cells: ONLY_OURS },
  { title: 'Fencing tokens', cells: ONLY_OURS },
  {
    title: 'Renews through a blocked event loop',
    workload: 'blocked',
    key: 'isKept',
    unmeasured: 'never renews',
  },
  {
    title: 'One process, 1,000 idle waiters on one lock: commands/s',
    workload: 'idle',
    key: 'commands',
  },
  { title: 'Busy lock: median wait, ms', workload: 'fleet', key: 'medianWait' },
  { title: 'Busy lock: 99th percentile, ms', workload: 'fleet', key: 'tailWait' },
  { title: 'Saturated web server: requests/s', workload: 'http', key: 'rate' },
  { title: 'Its Redis CPU per request, µs', workload: 'http', key: 'redisCpu' },
  { title: 'Needs a native addon', cells: ONLY_OURS },
]

/** @param {import('./tables.js').Run[]} runs */
function overviewTable(runs) {
  const rows = ROWS.map((row) => [row.title, ...('cells' in row ? row.cells : cellsOf(runs, row))])
  return markdownTable(['', 'dist-lock 3', ...PEERS], rows, 1)
}

/**
 * @param {import('./tables.js').Run[]} runs
 * @param {Measurement} row
 */
function cellsOf(runs, { workload, key, unmeasured = '' }) {
  const result = resultOf(runs, workload, key)
  const { contenders } = result.workload
  const ids = [
    OURS_BY_PREFERENCE.find((id) => contenders.includes(id)),
    ...PEERS.map((label) => contenders.find((id) => labelOf(id) === label)),
  ]
  return ids.map((id) => {
    if (id === undefined) return unmeasured
    const value = formatValue(result.valuesOf(id).flat(), result.figure)
    return `${result.isCutOff(id) ? '≥' : ''}${value}`
  })
}

module.exports = { overviewTable }
