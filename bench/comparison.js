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

/** A multiple within this band may be noise. */
const [NOISE_LOW, NOISE_HIGH] = [0.85, 1.15]

/**
 * Judges a rate or a duration by its figures as they are shown, so that readers reach the same verdict.
 *
 * @param {Comparison} comparison
 * @param {string} better   `more` or `less`
 */
function verdictOf(comparison, better) {
  const [ratio, low, high] = [comparison.ratio, comparison.low, comparison.high]
    .map(formatRatio)
    .map(Number)
  if (low >= NOISE_LOW && high <= NOISE_HIGH) return 'about equal'
  if (ratio > NOISE_HIGH && low > 1) return better === 'more' ? 'faster' : 'slower'
  if (ratio < NOISE_LOW && high < 1) return better === 'more' ? 'slower' : 'faster'
  return 'varies'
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
