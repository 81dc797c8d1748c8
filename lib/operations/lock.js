'use strict'

const { contextBoundController } = require('./abort.js')
const { Date, performance } = require('../runtime/clock.js')
const { track, untrack } = require('./finalization.js')
const engine = require('../binding/engine.js')
const { LockLostError } = require('../errors.js')
const { MIN_TTL } = require('../config/options.js')

/**
 * The lock whose method is calling the manager's right now. It cannot be an argument, because programs may
 * replace the manager's methods.
 */
let caller

/**
 * The lock that callers get. What version 2 had are its own properties, plain and writable; what is new
 * is on the prototype. `release` and `extend` also work detached, and look up the manager's `releaseLock`
 * and `extendLock` at each call, because programs may replace those.
 */
class Lock {
  key
  id
  owner
  release
  extend
  #manager
  #locker
  /** Its key in Redis. */
  #name
  #resource
  #id
  #token
  #isReleased = false
  /**
   * Set only for a snapshot: a lock that `getAcquiredLock` has read from Redis, and for which Rust may
   * have no lease. Holds its expiry by two clocks, because the monotonic clock may stop during system
   * sleep and the wall clock may be adjusted.
   *
   * @type {{ monotonic: number, wall: number } | undefined}
   */
  #snapshot
  #controller

  /**
   * @param {import('./calls.js').Call} call   that found it; the reference to its locker keeps that alive
   * @param {number} [token]   its fencing token
   */
  constructor({ manager, locker, name, resource, key }, id, owner, token) {
    this.#manager = manager
    this.#locker = locker
    this.#name = name
    this.#resource = resource
    this.#id = id
    this.#token = token
    this.key = key
    this.id = id
    this.owner = owner
    this.release = (callback) => {
      if (callback === undefined) return this.#release()
      this.#ask('releaseLock', callback)
    }
    this.extend = (milliseconds, callback) => {
      if (callback === undefined && typeof milliseconds !== 'function') {
        return this.#extend(milliseconds)
      }
      this.#ask('extendLock', milliseconds, callback)
    }
  }

  /** The lock that asks the manager to change the one with this id; `undefined` if the program does. */
  static asking(id) {
    return caller !== undefined && caller.#id === id ? caller : undefined
  }

  /** Where it is held. */
  static whereIs(lock) {
    return { locker: lock.#locker, name: lock.#name }
  }

  /** Notes that it was released, or has `milliseconds` from when that was `asked` for. */
  static changed(lock, milliseconds, asked) {
    if (milliseconds < MIN_TTL) {
      lock.#isReleased = true
      untrack(lock)
    } else if (lock.#snapshot) {
      const leased = engine.remaining(lock.#locker.number, lock.#id)
      Lock.setSnapshot(lock, leased > 0 ? leased : milliseconds - (performance.now() - asked))
    }
  }

  /**
   * Marks a lock as a snapshot from Redis. It has a remaining time, but no state and no signal.
   *
   * @param {Lock} lock
   * @param {number} remaining   in milliseconds
   */
  static setSnapshot(lock, remaining) {
    lock.#snapshot = { monotonic: performance.now() + remaining, wall: Date.now() + remaining }
  }

  /** Ends renewal, and lets Rust drop its record, when the lock object is garbage-collected. */
  static track(lock) {
    track(lock, { locker: lock.#locker, id: lock.#id })
  }

  /** Nobody will ask any more how it has ended. */
  static forget(lock) {
    if (!lock.#isReleased) engine.forget(lock.#locker.number, lock.#id)
  }

  get resource() {
    return this.#resource
  }

  get ttl() {
    return engine.ttl(this.#locker.number, this.#id)
  }

  get fencingToken() {
    return this.#token
  }

  get remaining() {
    if (this.#isReleased) return 0
    if (this.#snapshot) {
      const { monotonic, wall } = this.#snapshot
      return Math.max(0, Math.min(monotonic - performance.now(), wall - Date.now()))
    }
    this.#rely()
    return engine.remaining(this.#locker.number, this.#id)
  }

  get state() {
    if (this.#isReleased) return 'released'
    if (this.#snapshot) return undefined
    this.#rely()
    const state = engine.state(this.#locker.number, this.#id)
    if (state !== 'unknown') return state
    // While this object exists, Rust drops the record only on a release, such as one by id.
    this.#isReleased = true
    return 'released'
  }

  get signal() {
    if (this.#snapshot) return undefined
    this.#controller ??= this.#watch()
    const { signal } = this.#controller
    // The event loop may have been blocked since the lease ended, unnoticed.
    if (!signal.aborted && this.state === 'lost') {
      const reason = engine.loss(this.#locker.number, this.#id)
      this.#controller.abort(new LockLostError(this.#resource, reason))
    }
    return signal
  }

  /** Whether it was released. While that is under way, and Redis may refuse, its ttl is still known. */
  static isOver(lock) {
    return lock.state === 'released' && lock.ttl === undefined
  }

  /** Returns how the lock has ended, if it has. */
  static howEnded(lock) {
    const { state } = lock
    if (state === 'lost') return engine.loss(lock.#locker.number, lock.#id)
    return state === 'released' ? state : undefined
  }

  /** Calls `listener` once, with how the lock ended. */
  static onEnd(lock, listener) {
    // Of a lock that was released before it was watched, the core only knows that it is over.
    const tell = (how) => listener(how === 'over' && lock.state === 'released' ? 'released' : how)
    engine.watch(lock.#locker.number, lock.#id, tell)
  }

  [Symbol.asyncDispose ?? Symbol.for('nodejs.asyncDispose')]() {
    // An error would replace the result of the block, whose work is done.
    return this.#release().then(
      () => {},
      () => {},
    )
  }

  /** Has its process hear if it is taken away, also if its client was closed and opened again. */
  #rely() {
    let locker = this.#locker
    if (
      locker.isClosed &&
      !this.#manager.isClosed &&
      engine.remaining(locker.number, this.#id) > 0
    ) {
      locker = this.#manager.reopen(locker)
    }
    engine.rely(locker.number)
  }

  async #release() {
    return await this.#ask('releaseLock')
  }

  async #extend(milliseconds) {
    return await this.#ask('extendLock', milliseconds)
  }

  /** Calls the manager's method as it is now. */
  #ask(method, ...args) {
    const before = caller
    caller = this
    try {
      return this.#manager.locks[method](this.#resource, this.#id, ...args)
    } finally {
      caller = before
    }
  }

  #watch() {
    const controller = contextBoundController()
    this.#isReleased ||= Lock.isOver(this)
    if (this.#isReleased) return controller
    // Whoever reads the signal relies on the lock. As this refers to it, it is not collected, and so renewed, until it
    // ends, even if the program keeps nothing but a listener.
    Lock.onEnd(this, (reason) => {
      this.#isReleased ||= reason === 'released'
      if (!this.#isReleased) controller.abort(new LockLostError(this.#resource, reason))
    })
    return controller
  }
}

// Locks look like plain objects: no constructor of their own, and every property can be overwritten.
delete Lock.prototype.constructor
for (const name of ['resource', 'ttl', 'fencingToken', 'remaining', 'state', 'signal']) {
  Object.defineProperty(Lock.prototype, name, {
    set(value) {
      const own = { value, writable: true, enumerable: true, configurable: true }
      Object.defineProperty(this, name, own)
    },
  })
}

module.exports = { Lock }
