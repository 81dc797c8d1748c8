// @ts-check
'use strict'

const engine = require('../binding/engine.js')
const { warn } = require('../diagnostics/warnings.js')
const { LockLostError, describeLock } = require('../errors.js')
const { contextBoundController } = require('../operations/abort.js')
const { Lock } = require('../operations/lock.js')

/** @typedef {import('../binding/protocol.js').End} End */

let hasWarned = false

/**
 * Follows one lock of a Web Locks request until it ends. The lease record in Rust decides that, and
 * reports it without being asked; this class passes it on to the request and to the lock's signal.
 * It is the only place in this folder that interprets how a lease ended.
 */
class LossMonitor {
  /**
   * How the lease ended, unless the request itself released it.
   *
   * @type {End | undefined}
   */
  #how = undefined
  /** Set when the callback is done, and the request releases the lock. */
  isReleasing = false
  /**
   * Called when the end is reported.
   *
   * @type {(() => void) | undefined}
   */
  onEnd = undefined
  /** @type {AbortController | undefined} */
  #controller = undefined
  /**
   * The controllers of the lists that include this lock.
   *
   * @type {AbortController[] | undefined}
   */
  #followers = undefined
  /** @type {LockLostError | undefined} */
  #loss = undefined

  /**
   * @param {string} name
   * @param {Lock} lock
   * @param {number} watcher   the number under which Rust reports the end of the lease; negative for
   *   the locks of a multi-lock and for a lock that is already lost, which it does not watch by itself
   */
  constructor(name, lock, watcher) {
    this.name = name
    this.lock = lock
    /** @param {End} how */
    const ended = (how) => {
      if (how !== 'released' || !this.isReleasing) this.#report(how)
    }
    if (watcher >= 0) engine.onEnd(watcher, ended)
    else {
      Lock.onEnd(lock, ended)
      this.refresh()
    }
  }

  /** Whether the lock ended before the request began to release it. */
  get isLost() {
    return this.#how !== undefined && this.#how !== 'duringRelease'
  }

  get hasEnded() {
    return this.#how !== undefined
  }

  get isRevoked() {
    return this.#how === 'gone'
  }

  /** Whether this process released the lock in another way than by ending the request. */
  get isReleasedEarly() {
    return this.#how === 'released'
  }

  /** Whether no release was sent yet. Even a lost lock may still have its key in Redis. */
  get needsRelease() {
    return !this.isReleasing && !this.isReleasedEarly
  }

  /** The state of the lock. A loss is remembered after Rust has dropped its record. */
  get state() {
    return this.hasEnded && !this.isReleasedEarly ? 'lost' : this.lock.state
  }

  /** Aborts when the lease ends in any way other than the request's own release. */
  get signal() {
    this.#controller ??= contextBoundController()
    this.refresh()
    if (this.#how !== undefined) this.#controller.abort(this.loss)
    return this.#controller.signal
  }

  /** The error that describes the loss. */
  get loss() {
    return (this.#loss ??= new LockLostError(this.name, this.isReleasedEarly ? 'gone' : this.#how))
  }

  /**
   * Aborts `controller` together with `signal`, without creating that.
   *
   * @param {AbortController} controller
   */
  abortOnLoss(controller) {
    if (this.hasEnded) controller.abort(this.loss)
    else (this.#followers ??= []).push(controller)
  }

  /** Checks for a loss whose report has not arrived, because the event loop was blocked. */
  refresh() {
    if (this.#how !== undefined || this.isReleasing) return
    const how = Lock.howEnded(this.lock)
    if (how !== undefined) this.#report(how)
  }

  /**
   * Called when the program has read a signal that has not aborted. A release does not abort it, so
   * work that outlives the callback would pass every check. Warns once per thread.
   */
  warnIfReleased() {
    if (!this.isReleasing || hasWarned) return
    hasWarned = true
    warn(
      'DIST_LOCK_USED_AFTER_RELEASE',
      `the signal of ${describeLock(this.name)} was read after its release, so work may be running without the lock`,
      'Await all work inside the callback. Promise.all and Promise.race can settle while their tasks still run: ' +
        'await Promise.allSettled, and throw afterwards.',
    )
  }

  /**
   * Reports that the manager is about to release the lock, although the callback may still be
   * running.
   */
  notifyClosing() {
    this.refresh()
    if (!this.isReleasing) this.#report('released')
  }

  /**
   * Reports that the request's release found the lock not held.
   *
   * @param {boolean} isReleasedByClose   that release shows in the lock's state only once it is sent
   */
  notifyNotHeld(isReleasedByClose) {
    this.#report(isReleasedByClose ? 'released' : 'gone')
  }

  /** @param {End} how   ignored if an end has been reported before */
  #report(how) {
    if (this.#how !== undefined) return
    this.#how = how
    this.onEnd?.()
    // Reading `signal` aborts it, so in this order every listener sees all of them aborted.
    for (const controller of this.#followers ?? []) controller.abort(this.loss)
    this.#controller?.abort(this.loss)
  }
}

module.exports = { LossMonitor }
