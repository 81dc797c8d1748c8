'use strict'

// Maps errors to messages and exit codes.

const { LockError } = require('../errors.js')
const { LimitError } = require('../operations/limits.js')
const exitCodes = require('./exit-codes.js')

/** Invalid command-line arguments. */
class UsageError extends Error {}

/** Returns the exit code and the human-readable message for an error. */
function explain(error) {
  if (error instanceof UsageError || error instanceof LimitError)
    return { code: exitCodes.USAGE, text: withCliOptionNames(error.message) }
  if (error instanceof LockError)
    return { code: exitCodes.REDIS, text: withCliOptionNames(error.message) }
  return { code: exitCodes.BUG, text: error?.stack ?? String(error) }
}

/**
 * Replaces the API's TLS option names with the CLI flags. These take file names, and there is none
 * for a passphrase.
 */
function withCliOptionNames(message) {
  if (!message.includes('TLS option')) return message
  return message
    .replace(/(?:the TLS options? )?`(cert|key)`/gi, '--$1')
    .replace(/the TLS option `ca`|`ca`, one of the TLS options/gi, '--cacert')
    .replace('; file names are not accepted', '')
    .replace('pass its passphrase as `passphrase`', 'pass one without a passphrase')
}

/**
 * Whether Redis has replied that it is unavailable, for the whole retry budget. Another request
 * would take as long to fail.
 */
function isServerUnavailable(error) {
  return ['CLUSTERDOWN', 'LOADING', 'MASTERDOWN'].includes(error.redisCode)
}

module.exports = { UsageError, explain, isServerUnavailable }
