'use strict'

const { reasonOf } = require('../operations/abort.js')
const { Acquire, Release } = require('../operations/calls.js')
const { performance } = require('../runtime/clock.js')
const { dispatchAcquire } = require('../operations/tracing.js')
const { execute } = require('../operations/dispatch.js')
const engine = require('../binding/engine.js')
const { closed } = require('../errors.js')
const { describeValue } = require('../format/redact.js')
const { limitError } = require('../operations/limits.js')
const { Lock } = require('../operations/lock.js')
const { OPERATIONS } = require('../binding/protocol.js')
const { sanitize } = require('../format/sanitize.js')
const { LossMonitor } = require('./loss-monitor.js')
const { WebLock } = require('./lock.js')
const { encode } = require('./name.js')
const { notSupported, requestOptions } = require('./options.js')

/**
 * `locks.request` of the Web Locks API: holds a lock while the callback runs, and returns its result.
 *
 * @param {import('../api/manager.js').Manager} manager
 * @param {ArrayLike<any>} args   name[, options], callback
 */
async function request(manager, args) {
  if (args.length < 2) throw new TypeError('Expected a name and a callback')
  if (Array.isArray(args[0])) throw new TypeError('Expected one name; `acquire` takes several')
  const name = `${args[0]}`
  const callback = args.length > 2 ? args[2] : args[1]
  if (typeof callback !== 'function') {
    throw new TypeError(`Expected the callback to be a function; got ${describeValue(callback)}`)
  }
  const options = args.length > 2 ? args[1] : undefined
  const { mode, permits, ifAvailable, owner, request } = requestOptions(manager, options)
  const resource = resourceOf(manager, name, owner)
  if (name.startsWith('-')) throw notSupported("a name must not start with '-'")
  const { signal } = request
  if (signal?.aborted) throw reasonOf(signal)

  const call = new AcquireForRequest(manager, resource, owner, request)
  const entry = {
    name,
    mode,
    permits,
    ifAvailable,
    owner,
    call,
    lock: undefined,
    monitor: undefined,
  }
  manager.requests.add(entry)
  try {
    const lock = await dispatchAcquire(call)
    // An abort or a close cancels the request until the callback is called, even if it races with
    // the grant.
    if (lock) engine.finish(call)
    if (call.isCancelled) throw call.reason
    if (lock !== false) {
      entry.lock = lock
      const work = () => hold(manager, entry, callback)
      return await Lock.locationOf(lock).locker.during(work)
    }
    if (!ifAvailable) throw new DOMException(`'${sanitize(name)}' is still taken`, 'TimeoutError')
  } finally {
    if (entry.lock) Lock.forget(entry.lock)
    manager.requests.delete(entry)
    manager.detach()
  }
  return await callback(null)
}

/** The name as written in Redis. Throws a `RangeError` if it exceeds a limit before or after it is encoded. */
function resourceOf(manager, name, owner) {
  const tooLarge = limitError(manager, name, owner)
  if (tooLarge) throw tooLarge
  const resource = encode(name)
  const tooLargeEncoded = resource !== name && limitError(manager, resource, owner)
  if (tooLargeEncoded) throw tooLargeEncoded
  return resource
}

/**
 * The acquire of a request. Its lock is held until the callback ends, even if the lock object is
 * collected earlier.
 */
class AcquireForRequest extends Acquire {
  /** This operation joins the Redis queue with its first attempt. */
  operation = OPERATIONS.REQUEST
  isRequest = true
  startedAt = performance.now()

  /** Resolves first, so that the request receives its lock even if a subscriber aborts it. */
  publish(lock) {
    this.resolve(lock)
    super.publish(lock)
  }
}

/** Runs the callback while holding the lock; rejects as soon as the lock is lost. */
async function hold(manager, entry, callback) {
  const { name, mode, lock } = entry
  const monitor = (entry.monitor = new LossMonitor(name, lock))
  let work
  try {
    work = callback(WebLock.of(name, mode, lock, monitor))
  } catch (error) {
    work = rejected(error)
  }
  // Any other value cannot be a promise, so the work is already done.
  if (typeof work === 'object' || typeof work === 'function') {
    work = resolved(work)
    await monitor.race((done) => {
      const ended = () => done()
      work.then(ended, ended)
    })
  }
  const how = monitor.check()
  if (how === 'released' && manager.isClosed) throw closed(name, 'the manager')
  if (how !== undefined) throw aborted(monitor.loss)

  monitor.isReleasing = true
  // Stop waiting for the release if the lease expires first.
  const wasOurs = await monitor.race((done) => release(manager, lock, done))
  monitor.isDone = true
  if (wasOurs !== false) return await work
  // A release by `close` shows in the lock's state only once it has been sent.
  if (manager.released) throw closed(name, 'the manager')
  monitor.notifyRevoked()
  throw aborted(monitor.loss)
}

/** Converts a thenable to a promise. It reads `then` only once, because that getter may throw. */
async function resolved(work) {
  return work
}

/**
 * Avoids `Promise.reject`: replacements such as zone.js report it as unhandled before it is
 * awaited.
 */
async function rejected(error) {
  throw error
}

/**
 * Releases the lock, even if the manager has since been closed. Calls `done` with `false` if the
 * lock was already lost. A failed release is not an error: it is retried like any other, or the
 * lock expires with its TTL.
 */
function release(manager, lock, done) {
  const call = new Release(manager, lock.resource, lock.id, lock)
  call.resolve = done
  call.reject = () => done(Lock.howEnded(lock) !== 'gone')
  call.selectLocker()
  execute(call)
}

/** The web's error for a stolen lock, which we also use for every other kind of loss. */
function aborted(cause) {
  const error = new DOMException('The lock was stolen or lost', 'AbortError')
  Object.defineProperty(error, 'cause', { value: cause, configurable: true, writable: true })
  return error
}

module.exports = { request }
