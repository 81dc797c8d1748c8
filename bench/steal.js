'use strict'

// The CPU time that the host of a virtual machine has withheld from it. A few percent distort every
// figure, and most of all those that depend on waking threads.

const fs = require('node:fs')

/** The counters from user time to steal time; `undefined` on systems other than Linux. */
function readCpuTimes() {
  if (!fs.existsSync('/proc/stat')) return undefined
  return fs.readFileSync('/proc/stat', 'utf8').split(/\s+/, 9).slice(1).map(Number)
}

const atStart = readCpuTimes()

/** The share of steal time since the benchmark started; `undefined` if it is unknown. */
function measureSteal() {
  const elapsed = readCpuTimes()?.map((time, index) => time - atStart[index])
  return elapsed && elapsed.at(-1) / elapsed.reduce((sum, time) => sum + time)
}

/** A sentence about the known shares of steal time of one or more runs; empty if there are none. */
function describeSteal(shares) {
  const known = shares.filter((share) => share !== undefined)
  if (known.length === 0) return ''
  return `CPU steal time was at most ${(100 * Math.max(...known)).toFixed(1)}%.`
}

module.exports = { describeSteal, measureSteal }
