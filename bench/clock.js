'use strict'

/** Milliseconds on the machine's monotonic clock, which all processes share. */
function now() {
  return Number(process.hrtime.bigint()) / 1e6
}

/** Keeps the thread busy. */
function spin(milliseconds) {
  const end = performance.now() + milliseconds
  while (performance.now() < end);
}

module.exports = { now, spin }
