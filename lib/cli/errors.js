'use strict'

const { LockError } = require('../errors.js')
const { LimitError } = require('../operations/limits.js')
const exitCodes = require('./exit-codes.js')

/** A mistake on the command line. */
class UsageError extends Error {}

/** The message for people, and the exit code. */
function explain(error) {
  if (error instanceof UsageError || error instanceof LimitError)
    return { code: exitCodes.USAGE, text: withOurOptions(error.message) }
  if (error instanceof LockError)
    return { code: exitCodes.REDIS, text: withOurOptions(error.message) }
  return { code: exitCodes.BUG, text: error?.stack ?? String(error) }
}

/** What is a TLS option to programs has another name here, and there is none for a passphrase. */
function withOurOptions(message) {
  if (!message.includes('TLS option')) return message
  return message
    .replace(/(?:the TLS options? )?`(cert|key)`/gi, '--$1')
    .replace('pass its passphrase as `passphrase`', 'pass one without a passphrase')
}

/** Whether Redis has refused a call for as long as it may be away: to try another would take as long again. */
function isOutage(error) {
  return ['CLUSTERDOWN', 'LOADING', 'MASTERDOWN'].includes(error.redisCode)
}

module.exports = { UsageError, explain, isOutage }
