'use strict'

const fs = require('node:fs')

/** Milliseconds on the machine's monotonic clock, which all processes share. */
function now() {
  return Number(process.hrtime.bigint()) / 1e6
}

/** Keeps the thread busy. */
function spin(milliseconds) {
  const end = performance.now() + milliseconds
  while (performance.now() < end);
}

/** The CPU time of the calling thread, in microseconds. Outside Linux, it needs Node 22.19 or newer. */
function threadCpuTime() {
  const file = '/proc/thread-self/schedstat'
  if (fs.existsSync(file)) return parseInt(fs.readFileSync(file, 'latin1')) / 1000
  const usage = process.threadCpuUsage?.()
  return usage && usage.user + usage.system
}

module.exports = { now, spin, threadCpuTime }
