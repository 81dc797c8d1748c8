'use strict'

const { callbackOrPromise, assertCallback } = require('./callback.js')
const { Acquire } = require('./calls.js')
const { OPERATIONS } = require('../binding/protocol.js')
const { Lock } = require('./lock.js')
const { LockGroup, largest } = require('./lock-group.js')
const option = require('../config/options.js')
const { INSPECT, inspectAs } = require('../format/inspect.js')
const { describeValue } = require('../format/redact.js')

/**
 * Acquires all resources in a list, or none. A list of one is sent as a plain acquire, which every
 * backend supports.
 */
class MultiAcquire extends Acquire {
  /** The keys in Redis. */
  #names
  /** One `Acquire` per resource, which creates its lock object and publishes its events. */
  #each

  /** @param {string[]} resources */
  constructor(manager, resources, owner, request) {
    super(manager, '', owner, request)
    if (resources.length > 1)
      this.operation = request.inTurn ? OPERATIONS.ACQUIRE_SEQUENTIALLY : OPERATIONS.ACQUIRE_ALL
    this.resource = resources
    this.key = resources.map((resource) => manager.keyOf(resource))
  }

  selectLocker() {
    this.locker = this.findLocker()
    const prefix = this.manager.source.prefix()
    this.#names = this.key.map((key) => prefix + key)
    // Each key is prefixed with its length in bytes.
    const framed = (name) => `${Buffer.byteLength(name)}:${name}`
    this.name = this.#names.length === 1 ? this.#names[0] : this.#names.map(framed).join('')
  }

  get redisKeys() {
    return this.#names ?? this.key
  }

  /** @param {string} text   `id:attempts:token` for each lock; for a plain acquire, the id alone */
  granted(text, attempts, waited, token, watcher) {
    const grants =
      this.resource.length === 1
        ? [[text, attempts, token]]
        : text.split(' ').map((grant) => grant.split(':'))
    this.#each = this.resource.map((resource, at) => {
      const one = new Acquire(this.manager, resource, this.owner, this.request)
      return Object.assign(one, { locker: this.locker, key: this.key[at], name: this.#names[at] })
    })
    const locks = grants.map(([id, attempts, token], at) => {
      return this.#each[at].lockOf(id, Number(attempts), waited, Number(token))
    })
    this.holder?.granted(locks, watcher)
    return new LocksTogether(locks, waited)
  }

  // Diagnostics are published per lock, as if each had been acquired separately.

  publish({ locks }) {
    locks.forEach((lock, at) => this.#each[at].publish(lock))
  }

  grantMessage({ locks }) {
    return locks.map((lock, at) => this.#each[at].grantMessage(lock))
  }
}

/** The lock object for several locks that were acquired together. */
class LocksTogether extends LockGroup {
  // Like the methods of a single lock, these also work unbound.

  release = (callback) => {
    assertCallback(callback)
    if (callback !== undefined) this.locks.forEach(Lock.unconfirmRelease)
    return callbackOrPromise(all(this.locks.map((lock) => lock.release())), callback)
  }

  extend = (milliseconds, callback) => {
    assertCallback(callback)
    return callbackOrPromise(all(this.locks.map((lock) => lock.extend(milliseconds))), callback)
  }

  /**
   * @param {import('./lock.js').Lock[]} locks
   * @param {number} waited   how long it took to acquire all of them, in milliseconds
   */
  constructor(locks, waited) {
    super(locks)
    this.owner = locks[0].owner
    this.acquiredOnAttempt = largest(locks.map((lock) => lock.acquiredOnAttempt))
    this.acquireDelay = waited
  }

  get resource() {
    return this.locks.map((lock) => lock.resource)
  }

  get key() {
    return this.locks.map((lock) => lock.key)
  }

  [Symbol.asyncDispose ?? Symbol.for('nodejs.asyncDispose')]() {
    return this.release().then(
      () => {},
      () => {},
    )
  }

  [INSPECT](...args) {
    return inspectAs('Locks', this, ['resource', 'state', 'fencingToken', 'owner'], args)
  }
}

/** Waits for all, then fails if one failed; otherwise returns whether all are `true`. */
async function all(promises) {
  await settled(promises)
  return (await Promise.all(promises)).every(Boolean)
}

/**
 * Replaces `Promise.allSettled`, which is missing or different if a program replaces `Promise` with
 * Bluebird.
 */
function settled(promises) {
  return Promise.all(Array.from(promises, (promise) => Promise.resolve(promise).catch(() => {})))
}

/**
 * Validates a multi-lock, and returns its options with `inTurn`. Shared locks and permits can only
 * be acquired sequentially, not atomically.
 */
function checkMultiLock(resources, options, inTurn = false) {
  checkResources(resources)
  if (!option.boolean('inTurn', inTurn) && options.lockMode !== option.EXCLUSIVE) {
    throw new TypeError('Expected `mode` and `permits` for several resources only with `inTurn`')
  }
  return { ...options, inTurn }
}

/** Throws a `TypeError` unless these are distinct names. */
function checkResources(resources) {
  const expected = 'Expected the resources to be distinct names'
  if (resources.length === 0) throw new TypeError(`${expected}; got none`)
  const wrong = resources.find((resource) => typeof resource !== 'string' || resource === '')
  if (resources.includes(wrong)) {
    throw new TypeError(
      `Expected the resources to be names, each a non-empty string; got ${describeValue(wrong)}`,
    )
  }
  // Compare as UTF-8: names that differ only in unpaired surrogates map to the same key.
  const names = new Set(resources.map((resource) => Buffer.from(resource).toString()))
  if (names.size < resources.length) throw new TypeError(`${expected}; got a duplicate`)
}

module.exports = { MultiAcquire, all, checkMultiLock, settled }
