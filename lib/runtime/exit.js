'use strict'

// The locks of a program are given back after its last listener of `exit`: those may still work under a lock, or
// release one. No listener can be sure to be the last, since another may be added right before the end, one may throw or
// call `process.exit()`, which skips the rest, and those of signal-exit follow them all. So two methods of `process`
// are wrapped, but only while the program seems to be ending.

const { setImmediate } = require('node:timers')
const { runInThisContext } = require('node:vm')

/** Several copies of this package in a thread (a test runner loads one per file) share what is set up here. */
const ENDS = Symbol.for('dist-lock:after-exit')

/** Returns a set whose functions are called at the end, once. Made in the main context, see `main-context.js`. */
const endsOf = runInThisContext(`(process, setImmediate) => {
  const ends = new Set()
  const end = () => ends.forEach((one) => ends.delete(one) && one())
  const wrapped = new Set()

  // Also whatever is assigned meanwhile: signal-exit puts back what it once found, whenever its last user is done.
  function wrap(name, wrapper) {
    if (wrapped.has(name)) return
    let value = process[name]
    const get = () => wrapper(value)
    Object.defineProperty(process, name, { configurable: true, get, set: (other) => (value = other) })
    wrapped.add(name)
    const unwrap = () => {
      wrapped.delete(name)
      const isOurs = Object.getOwnPropertyDescriptor(process, name)?.get === get
      if (isOurs) Object.defineProperty(process, name, { value, writable: true })
    }
    // The program may go on after all.
    if (name === 'emit') setImmediate(unwrap)?.unref?.()
  }

  const endFirst = (exit) => (code) => {
    end()
    return exit.call(process, code)
  }
  const endAfter = (emit) => function (event, ...values) {
    try {
      return emit.call(this, event, ...values)
    } catch (error) {
      // Node then ends without \`exit\`.
      if (event === 'uncaughtException') end()
      throw error
    } finally {
      if (event === 'exit') end()
    }
  }

  process.prependOnceListener('exit', () => {
    // The last thing that process.exit() calls, unless a listener throws.
    wrap('reallyExit', endFirst)
    process.on('uncaughtExceptionMonitor', end)
  })
  // Any other end follows one of these. Bun then calls the listeners without process.emit.
  for (const event of ['beforeExit', 'uncaughtExceptionMonitor']) {
    if (process.versions.bun) process.on(event, () => process.off('exit', end).on('exit', end))
    else process.on(event, () => wrap('emit', endAfter))
  }
  return ends
}`)

/**
 * Calls `end` when the program of this thread has ended. Node does not clean up after addons if a process exits.
 *
 * @param {() => void} end
 */
function onExit(end) {
  // Jest gives each test file a `process` of its own, which never ends.
  const real = runInThisContext('process')
  if (real[ENDS] === undefined)
    Object.defineProperty(real, ENDS, { value: endsOf(real, setImmediate) })
  real[ENDS].add(end)
}

module.exports = { onExit }
