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

/** Rewrites advice for the API, so that it can be followed on the command line. */
function withCliOptionNames(message) {
  return withTlsFlags(message)
    .replace(
      'request it in the same way, or set mixedPermits to take turns',
      'pass the same --permits or --shared, or try again once it has no holders or waiters',
    )
    .replaceAll('make the manager from', 'use')
    .replaceAll('raise connectTimeout', 'raise --connect-timeout')
    .replaceAll('in the URL or the settings', 'in the URL or in DIST_LOCK_PASSWORD')
    .replaceAll(', or pass one as `servername`, one of the TLS options', '')
    .replace(/, or (?:set|remove) the option `\w+`/g, '')
    .replace(/ or \{ \w+: \[\{ host, port \}\](?:, name)? \}/g, '')
}

/**
 * Replaces the API's TLS option names with the CLI flags. These take file names, and there is none
 * for a passphrase.
 */
function withTlsFlags(message) {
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

module.exports = { UsageError, explain, isServerUnavailable, withCliOptionNames }
