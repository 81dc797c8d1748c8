'use strict'

// `dist-lock release`: revokes a lock.

const { sanitizedJson } = require('../../format/sanitize.js')
const { RevokeHolder } = require('../../operations/calls.js')
const { dispatch } = require('../../operations/dispatch.js')
const { queryOne } = require('../../web-locks/query.js')
const { number } = require('../arguments.js')
const { CONNECTION_OPTIONS, connect, waitForRemainingNodes } = require('../connection.js')
const { UsageError } = require('../errors.js')
const exitCodes = require('../exit-codes.js')
const { lockProbe, longOutageMonitor } = require('../outage.js')
const { stdout } = require('../output.js')
const { formatName } = require('../table.js')

const summary = 'revoke a lock, whoever holds it'

const help = `Usage: dist-lock release [options] RESOURCE

Revokes the lock RESOURCE and hands it to the first waiter. Its holders are notified through
lock.signal, but they need time to stop, so stop them first if you can. Any key under the prefix
counts as a lock: with --prefix '', this can delete your data.

Examples:
  dist-lock show deploy:shop && dist-lock release deploy:shop
  # Only this holder, reader or permit
  dist-lock release --token 1795458676905064 deploy:shop

Options:
  --token N              revoke only the holder with this fencing token, and no other
  --json                 print { name, released, held: […] }, where held lists the former holders

Exit codes:
  0    the lock was released
  ${exitCodes.NO}    the lock had no holder, or --token did not match
  ${exitCodes.REDIS}   Redis is unreachable or refused the request
`

const options = { ...CONNECTION_OPTIONS, token: { type: 'string' } }

/** @returns {Promise<number>} the exit code */
async function execute({ values, positionals }) {
  const [name, ...others] = positionals
  if (!name || others.length > 0) throw new UsageError('Expected the name of one resource')
  const token = values.token === undefined ? undefined : number('token', values.token, 0)
  const manager = connect(values)
  const monitored = longOutageMonitor(manager, values, lockProbe(manager, name))

  // `info()` opens another connection, so call it before reading the holder. Otherwise the next
  // waiter could acquire the lock in between, and be revoked by mistake.
  await monitored(manager.locks.info())
  const { held } = await monitored(queryOne(manager, name))
  const refusal = refusalReason(name, held, token)
  const released = refusal === undefined && (await monitored(revoke(manager, name, token)))
  const isRevoked = ({ fencingToken }) => token === undefined || fencingToken === token
  const holders = released ? held.filter(isRevoked) : held
  const message = released
    ? describeRelease(name, holders, held.length)
    : (refusal ?? `${formatName(name)} was already released`)
  stdout.writeLines([values.json ? sanitizedJson({ name, released, held: holders }, 2) : message])
  if (released) await waitForRemainingNodes(manager.source)
  return released ? exitCodes.OK : exitCodes.NO
}

/** Returns the reason not to release the lock, or `undefined` if there is none. */
function refusalReason(name, held, token) {
  if (held.length === 0) return `found no holder of ${formatName(name)}`
  if (token === undefined) return
  const tokens = held.map(({ fencingToken }) => fencingToken)
  if (tokens.every((one) => one === undefined))
    return 'not released: the holder has no readable fencing token'
  if (!tokens.includes(token))
    return `not released: held with a different token: ${listHolders(held, 'fencingToken')}`
}

/** Names the `revoked` holders of a lock that had `count` holders. */
function describeRelease(name, revoked, count) {
  const share = revoked.length < count ? `${revoked.length} of ${count} shares of ` : ''
  const hasOwner = revoked.some(({ owner }) => owner)
  return `released ${share}${formatName(name)}${hasOwner ? `, held by ${listHolders(revoked, 'owner')}` : ''}`
}

/** The maximum number of holders to list in a message. */
const MAX_LISTED = 5

function listHolders(held, property) {
  const named = held.slice(0, MAX_LISTED).map((lock) => formatName(lock[property]))
  const more = held.length - named.length
  return named.join(', ') + (more > 0 ? ` and ${more} more` : '')
}

/**
 * Revokes the holder with `token`, or else all holders. Where `forceRelease` is unsupported, a lock
 * has only one holder, which is released by its id.
 */
async function revoke(manager, name, token) {
  if (token !== undefined) return dispatch(new RevokeHolder(manager, name, token))
  try {
    return await manager.locks.forceRelease(name)
  } catch (error) {
    if (error.code !== 'ERR_LOCK_UNSUPPORTED') throw error
  }
  const lock = await manager.locks.getAcquiredLock(name)
  return lock !== null && lock.release()
}

module.exports = { summary, help, options, execute }
