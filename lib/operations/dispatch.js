'use strict'

const { AsyncResource } = require('node:async_hooks')
const { onAbort, reasonOf } = require('./abort.js')
const { nextTick } = require('../runtime/clock.js')
const engine = require('../binding/engine.js')
const { watch } = require('./client-watch.js')
const { submitInOrder } = require('./delay.js')

/**
 * Executes one call. The result goes to the callback or, without one, to the returned promise.
 *
 * @param {import('./calls.js').Call} call
 * @param {((error: unknown, value?: unknown) => unknown) | undefined} callback
 * @returns {Promise<unknown> | undefined}
 */
function dispatch(call, callback) {
  if (callback !== undefined) {
    // Bind the async context, so that an AsyncLocalStorage has the value from when the call was
    // made.
    const resource = new AsyncResource('DistLock')
    call.callback = (...outcome) => {
      resource.runInAsyncScope(invoke, undefined, callback, outcome)
      // Leak detectors report a resource until it is destroyed. A test's mock may lack the method.
      resource.emitDestroy?.()
    }
    return start(call)
  }
  call.isPromised = true
  return new Promise((resolve, reject) => {
    call.resolve = resolve
    call.reject = reject
    start(call)
  })
}

/**
 * An exception in one callback must not prevent the other callbacks of the batch. It is rethrown on
 * the next tick in the callback's context, so that the right `domain` handles it.
 */
function invoke(callback, outcome) {
  try {
    callback(...outcome)
  } catch (thrown) {
    nextTick(rethrow, thrown)
  }
}

function rethrow(thrown) {
  throw thrown
}

function start(call) {
  const { manager, signal } = call
  if (signal?.aborted) return nextTick(fail, call, reasonOf(signal))

  try {
    manager.assertOpen(call.resource, call.waits)
    call.selectLocker()
    // Subscribe before anything is sent, because a third-party signal may throw.
    if (signal) call.ended = onAbort(signal, () => engine.cancel(call, reasonOf(signal)))
  } catch (error) {
    return nextTick(fail, call, error)
  }
  execute(call)
}

/** Submits a call whose locker is selected, even if its manager has since been closed. */
function execute(call) {
  call.number = engine.begin(call)
  submitInOrder(call)
  watch(call)
}

function fail(call, error) {
  call.fail(error)
}

module.exports = { execute, dispatch }
