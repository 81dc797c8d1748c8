'use strict'

// Node loads it on first use, which takes 0.7 ms. Otherwise the first waiter of a process would wait for that.
const { performance } = require('node:perf_hooks')
// Not the global ones: under Jest with jsdom those are a browser's.
const { clearInterval, setImmediate, setInterval, setTimeout } = require('node:timers')
const { setTimeout: sleep } = require('node:timers/promises')
const { runInThisContext } = require('node:vm')

/** Fakes may never call anything, so without Node's own this calls at once. */
const isNodes = /\bnew Immediate\b/.test(setImmediate)

/**
 * Node's clock and timers as they were when this was loaded. Tests replace them by fakes that stand still; with those,
 * calls would never be sent.
 */
module.exports = {
  clearInterval,
  // Jest gives each test file a `process` and a `Date` of its own, which may be fakes already.
  Date: runInThisContext('Date'),
  nextTick: runInThisContext('process.nextTick'),
  performance,
  setImmediate: isNodes ? setImmediate : (callback) => callback(),
  setInterval,
  setTimeout,
  sleep,
}
