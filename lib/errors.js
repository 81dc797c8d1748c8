'use strict'

// The public error classes, and the conversion of core failures into them.

const { sanitize } = require('./format/sanitize.js')

/**
 * A lock operation failed. A busy lock is a result, never an error. `code` is stable; the message
 * is not.
 */
class LockError extends Error {
  /**
   * @param {string} message
   * @param {object} details
   * @param {string} details.code   `ERR_LOCK_…`
   * @param {string | string[]} [details.resource]   the resource of the call, or its resources
   * @param {string} [details.redisCode]   the first word of Redis's error reply, with `ERR_LOCK_REDIS`
   * @param {number} [details.wanted]   with `ERR_LOCK_NOT_REPLICATED`, how many replicas were required
   * @param {number} [details.got]   and how many acknowledged the write
   * @param {Error} [details.cause]   the underlying error
   */
  constructor(message, { code, resource, redisCode, wanted, got, cause }) {
    super(message, cause && { cause })
    this.code = code
    if (resource) this.resource = resource
    if (redisCode !== undefined) this.redisCode = redisCode
    if (wanted !== undefined) this.wanted = wanted
    if (got !== undefined) this.got = got
  }
}

// On the prototype, like the names of Node's own errors, so that it is not printed twice.
Object.defineProperty(LockError.prototype, 'name', {
  value: 'LockError',
  configurable: true,
  writable: true,
})

/** The stable reasons of a loss other than `over`, with their explanations. */
const LOSSES = new Map([
  ['gone', 'it was released by someone else, or its key was deleted'],
  [
    'notAdopted',
    'the id in `adopt` does not hold it; it may have expired, or been released or adopted',
  ],
  ['maxHold', 'it reached maxHold; raise maxHold or shorten the work'],
  ['maxStall', 'its renewal was paused, because the event loop hung for longer than maxStall'],
])

/** The abort reason of `lock.signal`: the lock was revoked, or its lease expired. */
class LockLostError extends LockError {
  /**
   * @param {string} resource
   * @param {string} [reason]   how the lease ended; see `End` in `lib/binding/protocol.js`.
   *   `notAdopted` if there was no lease to adopt.
   */
  constructor(resource, reason) {
    const why = LOSSES.get(reason) ?? 'its lease expired'
    super(`${describeLock(resource)} was lost: ${why}`, { code: 'ERR_LOCK_LOST', resource })
    this.reason = LOSSES.has(reason) ? reason : 'over'
  }
}

Object.defineProperty(LockLostError.prototype, 'name', {
  value: 'LockLostError',
  configurable: true,
  writable: true,
})

/** The most names that a message lists. */
const MAX_LISTED = 5

/** Names a lock or a list of locks in a message. */
function describeLock(resource) {
  const names = [resource].flat()
  const listed = names.slice(0, MAX_LISTED).map((name) => `'${sanitize(name)}'`)
  const rest = names.length > MAX_LISTED ? ` and ${names.length - MAX_LISTED} more` : ''
  return `${names.length === 1 ? 'lock' : 'the multi-lock'} ${listed.join(', ')}${rest}`
}

/** The errors of calls that may succeed later; `Error::is_outage` in Rust decides that. */
const outages = new WeakSet()

function isOutage(error) {
  return outages.has(error)
}

/**
 * Creates the error for a failure in the core, from its three numbers, the code and message, and
 * the code (`detail`) and message (`reason`) of the underlying error, if any.
 */
function failure(resource, [wanted, got, outage], code, message, detail, reason) {
  const cause = reason === undefined ? undefined : new Error(sanitize(reason))
  if (detail !== undefined) cause.code = detail
  const redisCode = code === 'ERR_LOCK_REDIS' ? detail : undefined
  const replicas = code === 'ERR_LOCK_NOT_REPLICATED' ? { wanted, got } : {}
  const advice = code === 'ERR_LOCK_UNSUPPORTED' && NO_SCRIPTS.test(message) ? MAYBE_SENTINEL : ''
  const error = new LockError(sanitize(message) + advice, {
    code,
    resource,
    redisCode,
    ...replicas,
    cause,
  })
  if (outage === 1) outages.add(error)
  return error
}

const NO_SCRIPTS = /unknown command\W+eval/i
const MAYBE_SENTINEL =
  '; if this server is a Sentinel, use redis+sentinel://host:port?name=mymaster or { sentinels: [{ host, port }], name }'

/** The error for a call made after the application closed the manager or its client. */
function closed(resource, what) {
  const message = `${what ?? 'the client passed to dist-lock'} was closed`
  return new LockError(message, { code: 'ERR_LOCK_CLOSED', resource })
}

/**
 * A `DOMException` with its own `name` and `message`. The inherited getters cannot be assigned, and
 * are lost when a job runner copies the error to another thread or process.
 *
 * @param {string} message
 * @param {string} name
 */
function domException(message, name) {
  const attributes = { configurable: true, enumerable: true, writable: true }
  return Object.defineProperties(new DOMException(message, name), {
    name: { ...attributes, value: name },
    message: { ...attributes, value: message },
  })
}

/**
 * The message of a value thrown by user code. Handles any value, even one that `String` rejects.
 */
function messageOf(thrown) {
  try {
    return String(thrown?.message ?? thrown)
  } catch {
    return 'a value without a message was thrown'
  }
}

module.exports = {
  LockError,
  LockLostError,
  closed,
  describeLock,
  domException,
  failure,
  isOutage,
  messageOf,
}
