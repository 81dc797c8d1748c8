'use strict'

// Clock and timer functions that fake timers in the application's tests cannot replace.

// Node loads this lazily, which takes 0.7 ms. Load it now, so that the first waiter is not delayed.
const { performance } = require('node:perf_hooks')
// Not the globals: under Jest with jsdom, those are the browser's.
const {
  clearImmediate,
  clearInterval,
  clearTimeout,
  setImmediate,
  setInterval,
  setTimeout,
} = require('node:timers')
const { setTimeout: sleep } = require('node:timers/promises')
const { runInThisContext } = require('node:vm')

/**
 * A fake `setImmediate` may never fire, so a tick replaces it. The real one returns an `Immediate`,
 * also through a wrapper. On Deno, the same function can become a fake later.
 */
const probe = process.versions.deno === undefined ? setImmediate(() => {}) : undefined
const isNativeImmediate = probe?.constructor?.name === 'Immediate'
// Sinon's fake timers would count the probe as pending, so their own clock clears it. `clearImmediate`
// may still be the real one, and passing it a fake stops the next real immediate from running.
if (isNativeImmediate) clearImmediate(probe)
else setImmediate.clock?.clearImmediate(probe)
// Jest gives each test file its own `process` and `Date`, which may already be fakes.
const [nextTick, Date] = runInThisContext('[process.nextTick, Date]')

/**
 * Node's clock and timers, captured at load time. Tests install frozen fake timers, with which
 * requests would never be sent.
 */
module.exports = {
  clearInterval,
  clearTimeout,
  Date,
  nextTick,
  performance,
  // Not a direct call: Deno can wake the engine before the ticks of its last batch have run.
  setImmediate: isNativeImmediate ? setImmediate : nextTick,
  setInterval,
  setTimeout,
  sleep,
}
