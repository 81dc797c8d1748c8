'use strict'

const { toError } = require('./abort.js')
const { nextTick } = require('../runtime/clock.js')

/** Throws a `TypeError` unless `callback` is a function or was omitted. */
function assertCallback(callback) {
  if (callback === undefined || typeof callback === 'function') return
  throw new TypeError('callback is not a function')
}

/**
 * Passes the result of `promise` to `callback`, or returns the promise if there is no callback. The
 * callback runs outside the promise chain, so that an exception in it is uncaught, as usual.
 */
function callbackOrPromise(promise, callback) {
  if (callback === undefined) return promise
  promise.then(
    (value) => nextTick(callback, null, value),
    (error) => nextTick(callback, toError(error)),
  )
}

/**
 * Fails a call with invalid arguments. As in version 2, the callback runs synchronously and its
 * result is returned.
 */
function rejectCall(callback, error) {
  return callback ? callback(error) : Promise.reject(error)
}

module.exports = { callbackOrPromise, assertCallback, rejectCall }
