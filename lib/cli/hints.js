'use strict'

// Hints that the CLI prints after a connection, authentication or ACL error, or an empty result.

const { address } = require('../config/address.js')
const { read: readUrl } = require('../config/clients/url.js')
const { sanitize } = require('../format/sanitize.js')
const { connect, isDifferentUser, urlsOf } = require('./connection.js')
const { secretVariable, variable } = require('./environment.js')
const { aclHint } = require('./acl.js')
const { stderr } = require('./output.js')

/**
 * Returns a suggested fix for a Redis error, if one is known.
 *
 * @param {import('../errors.js').LockError} error
 * @param {Record<string, any>} values   the parsed connection options
 * @returns {string | undefined}
 */
function hintFor({ code, redisCode, message }, values) {
  if (code === 'ERR_LOCK_UNREACHABLE') return defaultServerHint(values)
  if (redisCode === 'NOPERM') return aclHint(sanitize(connect(values).keyOf('')))
  // A Sentinel authentication error already explains the fix, which belongs in the URL.
  if (message.includes('sentinelPassword')) return
  if (['NOAUTH', 'WRONGPASS'].includes(redisCode)) return passwordHint(values)
}

/** Points out that the default URL was used: cron, sudo and services start with few variables. */
function defaultServerHint(values) {
  if (urlsOf(values).name !== undefined) return
  return 'This is the default address: --url was not given, and neither DIST_LOCK_URL nor REDIS_URL is set.'
}

function passwordHint(values) {
  const server = address(connect(values).source.settings())
  const from = `The password for ${server} is read from DIST_LOCK_PASSWORD, or from the URL.`
  const { name, urls } = urlsOf(values)
  const username = variable('DIST_LOCK_USERNAME')
  if (name === '--url' && urls.some((url) => isDifferentUser(readUrl(url), username))) {
    return `${from} The variable was ignored: it belongs to DIST_LOCK_USERNAME, and --url names a different user.`
  }
  const isWrapped = /^(["']).*\1$|^\s|\s$/s.test(secretVariable('DIST_LOCK_PASSWORD') ?? '')
  return isWrapped
    ? `${from} The variable has surrounding quotes or whitespace, which are sent as part of the password.`
    : from
}

/**
 * On a terminal, says where an empty snapshot was taken: a wrong database or prefix looks the same
 * as a free lock.
 *
 * @param {import('../api/manager.js').Manager} manager
 * @param {import('./snapshot.js').Snapshot} snapshot
 */
function hintIfEmpty(manager, { held, pending }) {
  if (!stderr.isTTY || held.length + pending.length > 0) return
  stderr.write(`dist-lock: found nothing in ${sanitize(manager.location)}\n`)
}

module.exports = { hintFor, hintIfEmpty }
