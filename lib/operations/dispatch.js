'use strict'

const { AsyncResource } = require('node:async_hooks')
const { onAbort, reasonOf } = require('./abort.js')
const { nextTick } = require('../runtime/clock.js')
const engine = require('../binding/engine.js')
const { watch } = require('./client-watch.js')

/**
 * Carries out one call. It answers through the callback, or without one through a promise.
 *
 * @param {import('./calls.js').Call} call
 * @param {((error: unknown, value?: unknown) => unknown) | undefined} callback
 * @returns {Promise<unknown> | undefined}
 */
function dispatch(call, callback) {
  if (callback !== undefined) {
    // As in any callback, an AsyncLocalStorage has the value that it had when the call was made.
    const resource = new AsyncResource('DistLock')
    call.callback = (...outcome) => resource.runInAsyncScope(answer, undefined, callback, outcome)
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
 * What a callback throws is the program's concern, and must not keep others from their callbacks. It is thrown
 * again where the callback was called, for the `domain` there.
 */
function answer(callback, outcome) {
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
    manager.assertOpen(call.resource)
    call.selectLocker()
    // Before anything is sent, since a signal that is not Node's may throw.
    if (signal) call.ended = onAbort(signal, () => engine.cancel(call, reasonOf(signal)))
  } catch (error) {
    return nextTick(fail, call, error)
  }
  execute(call)
}

/**
 * Carries out a call that knows its locker, even if its manager has been closed since; but first what has to come
 * before it.
 */
function execute(call) {
  const { after } = call
  if (after === undefined) return submit(call)
  const { manager } = call
  const submitted = engine.submitAfter(call, after, () => {
    submit(call)
    // `close` did not find it among the calls.
    if (manager.released) manager.keepOpenDuring(call)
  })
  manager.keepOpenFor(submitted)
}

function submit(call) {
  call.number = engine.begin(call)
  call.submit(call.number)
  watch(call)
}

function fail(call, error) {
  call.fail(error)
}

module.exports = { execute, dispatch }
