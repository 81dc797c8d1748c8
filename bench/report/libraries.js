'use strict'

const { OURS, REQUEST, UPGRADED, ORIGINAL, PEERS } = require('../contenders/index.js')
const { summarize } = require('../summary.js')
const { WORKLOADS } = require('../workloads/index.js')

/** Labels of this package's APIs. Other libraries are labelled with the name in their samples. */
const OUR_LABELS = {
  [OURS]: 'dist-lock 3, acquire',
  [REQUEST]: 'dist-lock 3, request',
  [UPGRADED]: 'dist-lock 3, callbacks',
}

/** The contenders that the manual shows. Internal baselines appear only in latest.md. */
const LIBRARIES = [...Object.keys(OUR_LABELS), ORIGINAL, ...PEERS]

/**
 * One figure of one workload, at one size.
 *
 * @typedef {object} Metric
 * @property {string} workload
 * @property {number} size
 * @property {string} figure
 * @property {'higher' | 'lower'} better
 *
 * @type {Record<string, Metric>}
 */
const METRICS = {
  sequential: { workload: 'free', size: 1, figure: 'rate', better: 'higher' },
  concurrent: { workload: 'free', size: 1000, figure: 'rate', better: 'higher' },
  handoffs: { workload: 'crowd', size: 1000, figure: 'handoffs', better: 'higher' },
  longestWait: { workload: 'processes', size: 8, figure: 'longestWaitMs', better: 'lower' },
  grants: { workload: 'processes', size: 8, figure: 'rate', better: 'higher' },
  idleCommands: { workload: 'idle', size: 1000, figure: 'commands', better: 'lower' },
}

/**
 * The results of all libraries for a metric, best first. Empty if it has not been measured.
 *
 * @param {Record<string, import('./runs.js').Run>} runs
 * @param {Metric} metric
 * @returns {Result[]}
 *
 * @typedef {object} Result
 * @property {string} contender
 * @property {string} label
 * @property {'ours' | 'original' | 'other'} kind
 * @property {import('../summary.js').Spread} value
 */
function resultsOf(runs, { workload: name, size, figure, better }) {
  const workload = WORKLOADS.find((one) => one.name === name)
  const sizes = summarize(workload, runs[name]?.samples ?? [])
  const sign = better === 'lower' ? 1 : -1
  return (sizes.find((one) => one.size === size)?.rows ?? [])
    .filter(({ contender, values }) => LIBRARIES.includes(contender) && values[figure])
    .map(({ contender, name, values }) => ({
      contender,
      // Omits the version of the Redis client, which latest.md shows.
      label: OUR_LABELS[contender] ?? name.replace(/, on (\S+) .*/, ' on $1'),
      kind: kindOf(contender),
      value: values[figure],
    }))
    .sort((one, other) => sign * (one.value.median - other.value.median))
}

function kindOf(contender) {
  if (contender in OUR_LABELS) return 'ours'
  return contender === ORIGINAL ? 'original' : 'other'
}

/** Formats a figure with three significant digits. */
function format(number) {
  return number.toLocaleString('en', { maximumSignificantDigits: 3 })
}

module.exports = { LIBRARIES, METRICS, format, resultsOf }
