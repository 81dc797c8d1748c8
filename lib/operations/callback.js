'use strict'

const { toError } = require('./abort.js')
const { nextTick } = require('../runtime/clock.js')

/** Throws a `TypeError` unless `callback` is one, or was left out. */
function assertCallback(callback) {
  if (callback === undefined || typeof callback === 'function') return
  throw new TypeError('callback is not a function')
}

/**
 * Answers through `callback`, or without one returns the promise. Calls it outside of the promise, so that what it
 * throws is an uncaught exception, as anywhere.
 */
function callbackOrPromise(promise, callback) {
  if (callback === undefined) return promise
  promise.then(
    (value) => nextTick(callback, null, value),
    (error) => nextTick(callback, toError(error)),
  )
}

/** As in version 2, the callback is called before the method returns, which then returns its result. */
function rejectCall(callback, error) {
  return callback ? callback(error) : Promise.reject(error)
}

module.exports = { callbackOrPromise, assertCallback, rejectCall }
