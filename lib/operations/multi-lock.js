'use strict'

const { contextBoundController } = require('./abort.js')
const { callbackOrPromise, assertCallback } = require('./callback.js')
const { Acquire } = require('./calls.js')
const { OPERATIONS } = require('../binding/protocol.js')
const { describeValue } = require('../format/redact.js')

/** An acquire of a list of resources: all of them, or none. A list of one is sent as a plain acquire, which every backend has. */
class MultiAcquire extends Acquire {
  /** The keys in Redis. */
  #names
  /** The same acquire for each resource alone. */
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
    this.locker = this.manager.locker()
    const prefix = this.manager.source.prefix()
    this.#names = this.key.map((key) => prefix + key)
    // Each after its length in bytes.
    const framed = (name) => `${Buffer.byteLength(name)}:${name}`
    this.name = this.#names.length === 1 ? this.#names[0] : this.#names.map(framed).join('')
  }

  /** @param {string} text   `id:attempts:token` for each lock; for a plain acquire, the id alone */
  granted(text, attempts, waited, token) {
    const grants =
      this.resource.length === 1
        ? [[text, attempts, token]]
        : text.split(' ').map((grant) => grant.split(':'))
    this.#each = this.resource.map((resource, at) => {
      const one = new Acquire(this.manager, resource, this.owner, this.request)
      return Object.assign(one, { locker: this.locker, key: this.key[at], name: this.#names[at] })
    })
    const locks = grants.map(([id, attempts, token], at) => {
      return this.#each[at].granted(id, Number(attempts), waited, Number(token))
    })
    return new LocksTogether(locks, waited)
  }

  // What others hear is told of each lock, as if it had been acquired alone.

  publish({ locks }) {
    locks.forEach((lock, at) => this.#each[at].publish(lock))
  }

  grantMessage({ locks }) {
    return locks.map((lock, at) => this.#each[at].grantMessage(lock))
  }
}

/** From best to worst: the worst of all locks counts. */
const STATES = ['held', 'suspect', 'released', 'lost']

/** Several locks that were acquired together, as one. */
class LocksTogether {
  #controller

  // As those of a single lock, these also work detached from the object.

  release = (callback) => {
    assertCallback(callback)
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
    this.locks = locks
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

  /** Of locks taken one after the other, only the largest is larger than those of all earlier holders. */
  get fencingToken() {
    const tokens = this.locks.map((lock) => lock.fencingToken)
    return tokens.includes(undefined) ? undefined : largest(tokens)
  }

  get remaining() {
    return -largest(this.locks.map((lock) => -lock.remaining))
  }

  get state() {
    return STATES[largest(this.locks.map((lock) => STATES.indexOf(lock.state)))]
  }

  get signal() {
    this.#controller ??= this.#watch()
    // The signals of the locks are right even after the event loop was blocked.
    const lost = this.locks.find((lock) => lock.signal.aborted)
    if (lost) this.#controller.abort(lost.signal.reason)
    return this.#controller.signal
  }

  [Symbol.asyncDispose ?? Symbol.for('nodejs.asyncDispose')]() {
    return this.release().then(
      () => {},
      () => {},
    )
  }

  #watch() {
    const controller = contextBoundController()
    for (const { signal } of this.locks) {
      signal.addEventListener('abort', () => controller.abort(signal.reason), { once: true })
    }
    return controller
  }
}

/** Of any number of numbers: `Math.max` takes no more than some ten thousands. */
function largest(numbers) {
  return numbers.reduce((one, other) => Math.max(one, other))
}

/** Waits for all, then fails if one failed; otherwise returns whether all are `true`. */
async function all(promises) {
  await settled(promises)
  return (await Promise.all(promises)).every(Boolean)
}

/** Not `Promise.allSettled`: programs replace `Promise` by Bluebird, where that is missing or answers otherwise. */
function settled(promises) {
  return Promise.all(Array.from(promises, (promise) => Promise.resolve(promise).catch(() => {})))
}

/** Throws a `TypeError` unless these are distinct names. */
function checkResources(resources) {
  const expected = 'Expected the resources to be distinct names'
  if (resources.length === 0) throw new TypeError(`${expected}; got none`)
  const wrong = resources.find((resource) => typeof resource !== 'string' || resource === '')
  if (resources.includes(wrong)) throw new TypeError(`${expected}; got ${describeValue(wrong)}`)
  // As UTF-8, which has no halves of characters: names that differ only in those are one key.
  const names = new Set(resources.map((resource) => Buffer.from(resource).toString()))
  if (names.size < resources.length) throw new TypeError(`${expected}; got a duplicate`)
}

module.exports = { MultiAcquire, all, checkResources, settled }
