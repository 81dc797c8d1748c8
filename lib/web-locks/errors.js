// @ts-check
'use strict'

// The errors of `request`. They have the names and codes of the Web Locks API, and a `cause` with
// a stable code that distinguishes them from the errors of the callback.

const { LockError, LockLostError, closed, describeLock, domException } = require('../errors.js')

/**
 * @param {string | string[]} resource
 * @param {number} timeout
 */
function timedOut(resource, timeout) {
  const message = `${describeLock(resource)} was still busy after the timeout of ${timeout} ms`
  const cause = new LockError(message, { code: 'ERR_LOCK_TIMEOUT', resource })
  return withCause('TimeoutError', resource, cause)
}

/**
 * The error of a request whose lock has ended before its callback. The web's error for a stolen
 * lock is also used for every other kind of loss.
 *
 * @param {{ isClosed: boolean }} manager
 * @param {string | string[]} resource
 * @param {import('./loss-monitor.js').LossMonitor} monitor   of the lock that has ended
 */
function lost(manager, resource, monitor) {
  if (monitor.isReleasedEarly && manager.isClosed) return closed(resource, 'the manager')
  return withCause('AbortError', resource, monitor.loss)
}

/**
 * The error of a request whose adoption did not deliver a lock.
 *
 * @param {string | string[]} resource   never a list
 * @param {'notAdopted' | 'over'} reason
 */
function adoptionLost(resource, reason) {
  return withCause('AbortError', resource, new LockLostError(String(resource), reason))
}

/**
 * @param {string} name
 * @param {string | string[]} resource
 * @param {Error} cause
 */
function withCause(name, resource, cause) {
  const error = domException(cause.message, name)
  Object.defineProperty(error, 'cause', { value: cause, configurable: true, writable: true })
  return Object.assign(error, { resource })
}

module.exports = { adoptionLost, lost, timedOut }
