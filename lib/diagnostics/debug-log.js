// @ts-check
'use strict'

// The log that `NODE_DEBUG=dist-lock` enables. Calls report their outcomes here, with the full key in
// Redis. The lines about connections, renewals and losses come from `src/diagnostics.rs`.

const { debuglog } = require('node:util')
const { LockError } = require('../errors.js')
const { sanitize } = require('../format/sanitize.js')

/** @typedef {import('../../types/diagnostics.js').GrantMessage} GrantMessage */

const log = debuglog('dist-lock')

/** @param {string} line */
function print(line) {
  log('%s', sanitize(line))
}

/**
 * @param {string} key
 * @param {GrantMessage} grant
 */
function granted(key, { owner, waited, ttl, fencingToken }) {
  const terms = `owner '${owner}', ttl ${ttl} ms, fencing token ${fencingToken ?? 'none'}`
  print(`acquired '${key}' after ${waited} ms: ${terms}`)
}

/**
 * @param {string[]} keys
 * @param {string} reason
 */
function notAcquired(keys, reason) {
  print(`did not acquire ${quote(keys)}: ${reason}`)
}

/**
 * @param {string} key
 * @param {boolean} wasHeld
 */
function released(key, wasHeld) {
  print(wasHeld ? `released '${key}'` : `did not release '${key}': it was not held`)
}

/**
 * Logs only the error's codes: the text of an error reply may quote the command, with its lock ids.
 *
 * @param {'acquire' | 'release'} action
 * @param {string[]} keys
 * @param {unknown} error
 */
function failed(action, keys, error) {
  const { name, code, redisCode, cause } = Object(error)
  const codes = error instanceof LockError ? [redisCode ?? code, !redisCode && cause?.code] : [name]
  print(`failed to ${action} ${quote(keys)}: ${codes.filter(Boolean).join(', ')}`)
}

/** The most keys that a line lists. */
const MAX_LISTED = 5

/** @param {string[]} keys */
function quote(keys) {
  const listed = keys.slice(0, MAX_LISTED).map((key) => `'${key}'`)
  return (
    listed.join(', ') + (keys.length > MAX_LISTED ? ` and ${keys.length - MAX_LISTED} more` : '')
  )
}

module.exports = { isEnabled: log.enabled, failed, granted, notAcquired, print, released }
