// @ts-check
'use strict'

const { warn } = require('../diagnostics/warnings.js')
const { describeLock } = require('../errors.js')
const { argumentFor } = require('./lock.js')
const { callbackOf, nameOf, parseRequest } = require('./options.js')
const { withReentrancy } = require('./reentrancy.js')
const { rejected, withLocks } = require('./with-locks.js')

/** @typedef {import('../api/manager.js').Manager} Manager */

/**
 * `locks.request` of the Web Locks API: holds a lock while the callback runs, and returns its result.
 *
 * @param {Manager} manager
 * @param {ArrayLike<any>} args   name[, options], callback
 * @returns {Promise<unknown>}
 */
function request(manager, args) {
  try {
    if (args.length < 2) throw new TypeError('Expected a name and a callback')
    const name = nameOf(args[0])
    const callback = callbackOf('request', args)
    const parsed = parseRequest(manager, name, args.length > 2 ? args[1] : undefined)
    if (parsed.ifAvailable) warnIfLockIsIgnored(parsed, callback)
    return execute(manager, parsed, (monitors, terms) =>
      callback(monitors && argumentFor(parsed, monitors, terms)),
    )
  } catch (error) {
    return rejected(error)
  }
}

/** `length` is also 0 with a rest or default parameter, so the source has to show an empty list. */
const NO_PARAMETERS = /^[^(]*\(\s*\)/
/** A callback that reads the lock in another way, or that does nothing. */
const HARMLESS = /\barguments\b|^[^(]*\(\s*\)\s*(?:=>\s*)?\{\s*\}$/
let hasWarned = false

/**
 * Warns about an `ifAvailable` callback that would run without the lock. An adoption may use one just
 * to release the lock.
 *
 * @param {import('./options.js').Request} request
 * @param {Function} callback
 */
function warnIfLockIsIgnored({ name, options }, callback) {
  if (hasWarned || callback.length > 0 || options.adopt !== undefined) return
  const source = Function.prototype.toString.call(callback)
  if (!NO_PARAMETERS.test(source) || HARMLESS.test(source)) return
  hasWarned = true
  warn(
    'DIST_LOCK_IGNORED_LOCK',
    `the ifAvailable callback for ${describeLock(name)} takes no parameter, so it also runs when the lock is busy`,
    'It then receives null instead of a lock. Check that: async (lock) => { if (lock) await job() }',
  )
}

/**
 * Runs `work` under the locks of a request.
 *
 * @param {Manager} manager
 * @param {import('./options.js').Request} request
 * @param {import('./with-locks.js').Work} work
 */
function execute(manager, request, work) {
  return (manager.isReentrant ? withReentrancy : withLocks)(manager, request, work)
}

module.exports = { execute, request }
