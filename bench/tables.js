// @ts-check
'use strict'

// Turns the samples of several runs into the published tables and the chart's panels.

const { compare, formatComparison } = require('./comparison.js')
const { CONTENDERS, OURS } = require('./contenders.js')
const { formatValue } = require('./report.js')
const { SITUATIONS } = require('./situations.js')
const { median } = require('./statistics.js')
const { WORKLOADS } = require('./workloads.js')

/**
 * @typedef {Record<string, Record<string, Record<string, number>[]>>} Run   samples by workload, contender and round
 *
 * @typedef {object} Result   one figure of one workload
 * @property {import('./workloads.js').Workload} workload
 * @property {import('./workloads.js').Figure} figure
 * @property {(id: string) => number[][]} valuesOf   a contender, by run and round
 * @property {(id: string) => boolean} isCutOff   whether so many of a contender's calls gave up that its value is too low
 */

/**
 * @param {Run[]} runs
 * @param {string} name   of a workload
 * @returns {Result[]}
 */
function resultsOf(runs, name) {
  const workload = WORKLOADS[name]
  return workload.figures.map((figure) => ({
    workload,
    figure,
    valuesOf: (id) => runs.map((run) => run[name][id].map((sample) => sample[figure.key])),
    isCutOff: (id) =>
      runs.some((run) =>
        run[name][id].some(({ gaveUp }) => gaveUp >= (figure.cutOffAt ?? Infinity)),
      ),
  }))
}

/**
 * @param {Run[]} runs
 * @param {string} name   of a workload
 * @param {string} key   of one of its figures
 */
function resultOf(runs, name, key) {
  const result = resultsOf(runs, name).find(({ figure }) => figure.key === key)
  if (!result) throw new Error(`${name} has no figure ${key}`)
  return result
}

/** @param {Run[]} runs */
function summaryTable(runs) {
  const rows = SITUATIONS.map(({ title, workload: name, key, ours, unit }) => {
    const result = resultOf(runs, name, key)
    const { workload, figure, valuesOf } = result
    const { peer, comparison } = bestPeer(result, ours ?? workload.contenders[0])
    const setting =
      workload.usage?.isAutoPipelined && CONTENDERS[peer].usesIoredis ? ', auto-pipelining' : ''
    const alternative = `${labelOf(peer)}${setting}: ${formatValue(valuesOf(peer).flat(), figure)} ${unit}`
    const multiple = `${figure.better === 'more' ? 'rate' : 'time'} ${formatComparison(comparison)}`
    return [title, multiple, alternative]
  })
  return markdownTable(['Situation', 'Multiple (range)', 'Compared with'], rows, 3)
}

/**
 * The library against which our contender has its least favourable multiple.
 *
 * @param {Result} result
 * @param {string} ours
 */
function bestPeer({ workload, figure, valuesOf }, ours) {
  const peers = workload.contenders
    .filter((id) => CONTENDERS[id].library)
    .map((peer) => ({ peer, comparison: compare(valuesOf(ours), valuesOf(peer)) }))
    .sort((one, other) => one.comparison.ratio - other.comparison.ratio)
  return peers[figure.better === 'more' ? 0 : peers.length - 1]
}

/**
 * The table of workloads with the same baseline. If they only compare dist-lock with it, each figure has a row.
 * Otherwise each library has one.
 *
 * @param {Run[]} runs
 * @param {string[]} names
 */
function workloadTable(runs, names) {
  const results = names.flatMap((name) => resultsOf(runs, name))
  const baselines = new Set(results.flatMap(({ figure: { peer } }) => (peer ? labelOf(peer) : [])))
  if (baselines.size > 1) throw new Error(`${names.join(' and ')} have different baselines`)
  const [baseline] = baselines

  if (results.every(({ workload }) => workload.contenders.length === 2)) {
    const rows = results.map((result, at) => {
      const { workload, figure } = result
      const title = workload === results[at - 1]?.workload ? '' : workload.title
      return [title, figure.unit, ...workload.contenders.map((id) => cellOf(result, id)).reverse()]
    })
    return markdownTable(['', '', baseline, 'dist-lock'], rows, 2)
  }

  const ids = results.flatMap(({ workload }) => workload.contenders)
  const labels = [...OURS.filter((id) => ids.includes(id)), ...ids].map(labelOf)
  const rows = [...new Set([baseline ?? [], ...labels].flat())].map((label) => [
    label,
    ...results.map((result) => {
      const id = result.workload.contenders.find((one) => labelOf(one) === label)
      return id ? cellOf(result, id) : ''
    }),
  ])
  const titles = results.map(({ workload, figure }) =>
    names.length > 1 ? `${workload.title}: ${figure.unit}` : figure.unit,
  )
  return markdownTable(['', ...titles], rows, 1)
}

/**
 * A multiple of the baseline's value if the figure has a baseline, and otherwise the measured value.
 *
 * @param {Result} result
 * @param {string} id
 */
function cellOf({ figure, valuesOf }, id) {
  if (!figure.peer || id === figure.peer) return formatValue(valuesOf(id).flat(), figure)
  return formatComparison(compare(valuesOf(id), valuesOf(figure.peer)))
}

/**
 * @param {Run[]} runs
 * @returns {import('./chart.js').Panel[]}
 */
function chartPanels(runs) {
  const panelsOf = (/** @type {string} */ name) =>
    resultsOf(runs, name).flatMap((result) => {
      const { workload, figure } = result
      const { chartTitle, unit, better } = figure
      if (!chartTitle) return []
      const bars = workload.contenders.map((id) => barOf(result, id))
      const setting = workload.usage?.isAutoPipelined ? '; ioredis with auto-pipelining' : ''
      return { title: chartTitle, unit: `${unit}; ${better} is better${setting}`, bars }
    })
  return Object.keys(WORKLOADS).flatMap(panelsOf)
}

/**
 * @param {Result} result
 * @param {string} id
 * @returns {import('./chart.js').Bar} the median of all rounds, and the range of the runs' medians
 */
function barOf({ workload, valuesOf, isCutOff }, id) {
  const medians = valuesOf(id).map(median)
  const { otherClient } = CONTENDERS[id]
  const setting = workload.usage?.isAutoPipelined && otherClient ? `, ${otherClient}` : ''
  return {
    label: `${labelOf(id).replaceAll('`', '')}${setting}`,
    value: median(valuesOf(id).flat()),
    range: isCutOff(id) ? undefined : [Math.min(...medians), Math.max(...medians)],
    isCutOff: isCutOff(id),
    isOurs: OURS.includes(id),
  }
}

/** @param {string} id */
function labelOf(id) {
  return CONTENDERS[id].label ?? id
}

/**
 * @param {string[]} titles
 * @param {string[][]} rows
 * @param {number} textColumns   the others are aligned to the right
 */
function markdownTable(titles, rows, textColumns) {
  const rule = titles.map((_, at) => (at < textColumns ? '---' : '--:'))
  return [titles, rule, ...rows].map((cells) => `| ${cells.join(' | ')} |`).join('\n')
}

module.exports = {
  chartPanels,
  labelOf,
  markdownTable,
  resultOf,
  summaryTable,
  workloadTable,
}
