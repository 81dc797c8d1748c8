// @ts-check
'use strict'

// Compares a contender with a baseline across several runs.

const { median } = require('./statistics.js')

/**
 * @typedef {object} Comparison
 * @property {number} ratio   the median of the ratios of all rounds
 * @property {number} low   the smallest of the runs' median ratios
 * @property {number} high   the largest
 */

/**
 * @param {number[][]} values   by run and round
 * @param {number[][]} baseline   likewise
 * @returns {Comparison}
 */
function compare(values, baseline) {
  const ratios = values.map((run, at) => run.map((value, round) => value / baseline[at][round]))
  const medians = ratios.map(median)
  return { ratio: median(ratios.flat()), low: Math.min(...medians), high: Math.max(...medians) }
}

/**
 * Judges a rate or a duration by its range as it is shown, so that readers reach the same verdict.
 *
 * @param {Comparison} comparison
 * @param {string} better   `more` or `less`
 */
function verdictOf(comparison, better) {
  const [low, high] = [comparison.low, comparison.high].map(formatRatio).map(Number)
  if (low <= 1 && high >= 1) return low >= 0.9 && high <= 1.1 ? 'about equal' : 'varies'
  return low > 1 === (better === 'more') ? 'faster' : 'slower'
}

/** @param {Comparison} comparison */
function formatComparison({ ratio, low, high }) {
  return `${formatRatio(ratio)}× (${formatRatio(low)}–${formatRatio(high)})`
}

/** @param {number} ratio */
function formatRatio(ratio) {
  return ratio < 0.1 ? ratio.toPrecision(2) : ratio.toFixed(2)
}

module.exports = { compare, formatComparison, verdictOf }
