// @ts-check
'use strict'

// Turns the samples of several runs into the published tables and the chart's panels.

const { compare, formatComparison, verdictOf } = require('./comparison.js')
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
  }))
}

/** @param {Run[]} runs */
function summaryTable(runs) {
  const rows = SITUATIONS.map(({ title, workload: name, key, ours, unit }) => {
    const result = resultsOf(runs, name).find(({ figure }) => figure.key === key)
    if (!result?.figure.peer) throw new Error(`${name} has no figure ${key} with a peer`)
    const { peer, better } = result.figure
    const own = result.valuesOf(ours ?? result.workload.contenders[0])
    const comparison = compare(own, result.valuesOf(peer))
    const alternative = `${labelOf(peer)}: ${cellOf(result, peer)} ${unit}`
    const multiple = `${better === 'more' ? 'rate' : 'time'} ${formatComparison(comparison)}`
    return [title, verdictOf(comparison, better), multiple, alternative]
  })
  return markdownTable(['Situation', 'dist-lock is', 'Multiple (range)', 'Compared with'], rows, 4)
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
 * Each bar is the baseline's value times the published multiple, so that the chart agrees with the tables.
 *
 * @param {Run[]} runs
 * @returns {import('./chart.js').Panel[]}
 */
function chartPanels(runs) {
  const results = Object.keys(WORKLOADS).flatMap((name) => resultsOf(runs, name))
  return results.flatMap(({ workload, figure: { chartTitle, peer, unit, better }, valuesOf }) => {
    if (!chartTitle || !peer) return []
    const bars = workload.contenders.map((id) => ({
      label: labelOf(id).replaceAll('`', ''),
      value: median(valuesOf(peer).flat()) * compare(valuesOf(id), valuesOf(peer)).ratio,
      isOurs: OURS.includes(id),
    }))
    return { title: chartTitle, unit: `${unit}; ${better} is better`, bars }
  })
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

module.exports = { chartPanels, summaryTable, workloadTable }
