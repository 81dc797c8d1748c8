'use strict'

function sum(values) {
  return values.reduce((total, value) => total + value, 0)
}

/** Interpolates between the two nearest values. */
function quantile(values, fraction) {
  const sorted = Float64Array.from(values).sort()
  const position = (sorted.length - 1) * fraction
  const [below, above] = [sorted[Math.floor(position)], sorted[Math.ceil(position)]]
  return below + (above - below) * (position % 1)
}

function median(values) {
  return quantile(values, 0.5)
}

/** Jain's fairness index: 1 if all counts are equal, and 1/n if only one of n is not 0. */
function jainIndex(counts) {
  return sum(counts) ** 2 / (counts.length * sum(counts.map((count) => count ** 2)))
}

module.exports = { sum, quantile, median, jainIndex }
