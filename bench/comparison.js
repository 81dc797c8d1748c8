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

/** @param {Comparison} comparison */
function formatComparison({ ratio, low, high }) {
  return `${formatRatio(ratio)}× (${formatRatio(low)}–${formatRatio(high)})`
}

/** @param {number} ratio */
function formatRatio(ratio) {
  return ratio < 0.1 ? ratio.toPrecision(2) : ratio.toFixed(2)
}

module.exports = { compare, formatComparison }
