'use strict'

// An exit hook that runs after all of the application's `exit` listeners.
//
// Locks are released only then, because those listeners may still rely on a lock or release one. No
// listener is guaranteed to run last: another may be added just before the exit, one may throw or
// call `process.exit()` and skip the rest, and those of signal-exit run after all others. So two
// methods of `process` are wrapped, but only while the process appears to be exiting.

const { setImmediate } = require('node:timers')
const { runInThisContext } = require('node:vm')

/** Shared by all copies of this package in a thread. A test runner loads one copy per file. */
const EXIT_CALLBACKS = Symbol.for('dist-lock:after-exit')

/**
 * Installs the hook, and returns a set of callbacks that each run once at exit. Compiled in the
 * main context; see `main-context.js`.
 */
const installExitHook = runInThisContext(`(process, setImmediate) => {
  const ends = new Set()
  const end = () => ends.forEach((one) => ends.delete(one) && one())
  const wrapped = new Set()

  // Also wraps values assigned later: signal-exit restores the original method when its last user
  // unloads.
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
    // The process may keep running after all.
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
      // Node then terminates without emitting \`exit\`.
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
  // Every other exit follows one of these events. Bun calls exit listeners without process.emit.
  for (const event of ['beforeExit', 'uncaughtExceptionMonitor']) {
    if (process.versions.bun) process.on(event, () => process.off('exit', end).on('exit', end))
    else process.on(event, () => wrap('emit', endAfter))
  }
  return ends
}`)

/**
 * Calls `end` when this thread's program exits. Node runs no addon cleanup on process exit.
 *
 * @param {() => void} end
 */
function onExit(end) {
  // Jest gives each test file its own `process`, which never exits.
  const real = runInThisContext('process')
  if (real[EXIT_CALLBACKS] === undefined)
    Object.defineProperty(real, EXIT_CALLBACKS, { value: installExitHook(real, setImmediate) })
  real[EXIT_CALLBACKS].add(end)
}

module.exports = { onExit }
