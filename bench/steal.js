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

/** A sentence about the steal time since the benchmark started; empty if it is unknown. */
function describeSteal() {
  const elapsed = readCpuTimes()?.map((time, index) => time - atStart[index])
  if (elapsed === undefined) return ''
  const share = elapsed.at(-1) / elapsed.reduce((sum, time) => sum + time)
  return `CPU steal time was ${(100 * share).toFixed(1)} %.`
}

module.exports = { describeSteal }
