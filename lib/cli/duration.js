'use strict'

// Parsing and formatting of durations.

const { describeValue } = require('../format/redact.js')
const { UsageError } = require('./errors.js')

const UNITS = { ms: 1, s: 1000, m: 60 * 1000, h: 60 * 60 * 1000, d: 24 * 60 * 60 * 1000 }

/** A number with its unit. */
const PART = /\s*(\d+\.?\d*|\.\d+)\s*(ms|s|m|h|d)\s*/gy

/**
 * Parses a duration such as `500ms`, `30s`, `1.5m`, `2h`, `1d` or `1h30m` into milliseconds. Every
 * number except `0` needs a unit, because sleep(1) assumes seconds and JavaScript milliseconds. If
 * the `forever` option is set, the word `forever` means Infinity.
 *
 * @param {string} name   the option name, for the error message
 * @param {string} text
 */
function duration(name, text, { forever = false, min = 0, max = Number.MAX_SAFE_INTEGER } = {}) {
  if (forever && text.trim() === 'forever') return Infinity
  const milliseconds = Math.round(sum(text))
  if (milliseconds > max) {
    throw new UsageError(
      `Expected --${name} to be ${formatDuration(max)} at most; got ${describeValue(text)}`,
    )
  }
  if (milliseconds >= min) return milliseconds

  const examples = ['500ms', '30s', '5m', ...(forever ? ['forever'] : [])]
  const minimum = min > 0 ? `, of ${formatDuration(min)} or more` : ''
  const isBare = Number(text) > 0
  const advice = isBare ? ', which needs a unit, such as s for seconds' : ''
  throw new UsageError(
    `Expected --${name} to be a duration such as ${examples.join(', ')}${minimum}; got ${describeValue(text)}${advice}`,
  )
}

/** Returns milliseconds, or NaN if the string is not a duration. */
function sum(text) {
  if (/^\s*0+(\.0*)?\s*$/.test(text)) return 0
  let all = 0
  let end = 0
  for (const [part, number, unit] of text.matchAll(PART)) {
    all += Number(number) * UNITS[unit]
    end += part.length
  }
  return end > 0 && end === text.length ? all : NaN
}

/** Formats a duration for display: `340 ms`, `12.5 s`, `4 m 10 s`. */
function formatDuration(milliseconds) {
  if (milliseconds < 1000) return `${Math.round(milliseconds)} ms`
  if (milliseconds < 60_000) return `${Math.floor(milliseconds / 100) / 10} s`
  const seconds = Math.floor(milliseconds / 1000)
  const parts = [
    [Math.floor(seconds / 86400), 'd'],
    [Math.floor(seconds / 3600) % 24, 'h'],
    [Math.floor(seconds / 60) % 60, 'm'],
    [seconds % 60, 's'],
  ]
  const first = parts.findIndex(([count]) => count > 0)
  const shown = parts.slice(first, first + 2).filter(([count]) => count > 0)
  return shown.map(([count, unit]) => `${count} ${unit}`).join(' ')
}

module.exports = { duration, formatDuration }
