'use strict'

const { contextBoundController } = require('../operations/abort.js')
const { setTimeout } = require('../runtime/clock.js')
const { LockLostError } = require('../errors.js')
const { Lock } = require('../operations/lock.js')

/**
 * Watching a lock costs as much as acquiring it, and most locks are released before they could be
 * revoked. So the watch starts only after this many milliseconds. An earlier loss is still
 * reported, either by the watch or by the reply to the release.
 */
const WATCH_DELAY = 5

/**
 * The monitors whose watch has not started yet.
 *
 * @type {LossMonitor[]}
 */
let unwatched = []

/**
 * Reports to a Web Locks request that its lock has ended. The lease record in Rust decides that;
 * this class defers the watch, and passes the result on to the request and its signal.
 */
class LossMonitor {
  /** How the lease ended, unless the request itself released it. */
  how = undefined
  #name
  #lock
  #resolve = undefined
  #controller = undefined
  #wasDeferred = false
  /** Set when the callback is done. From then on, the watch only reports an expiry. */
  isReleasing = false
  /** Set when the request no longer waits for the lease to end. */
  isDone = false

  constructor(name, lock) {
    this.#name = name
    this.#lock = lock
    this.#scheduleWatch()
  }

  #scheduleWatch() {
    // The timer keeps the process alive: the lock may be lost by then, and the request must be
    // notified.
    if (unwatched.push(this) === 1) setTimeout(watchAll, WATCH_DELAY)
  }

  /** Aborts when the lease ends in any way other than the request's own release. */
  get signal() {
    this.#controller ??= contextBoundController()
    if (this.check() !== undefined) this.#controller.abort(this.loss)
    return this.#controller.signal
  }

  /** The error that describes the loss. */
  get loss() {
    return new LockLostError(this.#name, this.how === 'over' ? 'over' : 'gone')
  }

  /**
   * Returns `how`, after checking for a loss that went unreported because the event loop was
   * blocked.
   */
  check() {
    if (this.how === undefined && !this.isReleasing) {
      const how = Lock.howEnded(this.#lock)
      if (how !== undefined) this.#report(how)
    }
    return this.how
  }

  /**
   * Resolves with the value that `start` passes to its callback, or with `how` if the lease ends
   * first in any way other than the request's own release.
   *
   * @param {(done: (value?: unknown) => void) => void} start
   */
  race(start) {
    return new Promise((resolve) => {
      this.#resolve = resolve
      if (this.how !== undefined) resolve(this.how)
      start(resolve)
    })
  }

  /**
   * Reports that the manager is about to release the lock, although the callback may still be
   * running.
   */
  notifyClosing() {
    if (this.check() === undefined && !this.isReleasing) this.#report('released')
  }

  /** Reports that the request's release found the lock revoked. */
  notifyRevoked() {
    this.#report('gone')
  }

  #report(how) {
    this.how = how
    this.#resolve?.(how)
    this.#controller?.abort(this.loss)
  }

  watch() {
    if (this.isDone || this.how !== undefined) return
    // The reply to the release will most likely arrive soon, so wait for one more delay.
    if (this.isReleasing && !this.#wasDeferred) {
      this.#wasDeferred = true
      return this.#scheduleWatch()
    }
    if (this.check() !== undefined) return
    Lock.onEnd(this.#lock, (how) => {
      if (!this.isReleasing || how === 'over') this.#report(how)
    })
  }
}

function watchAll() {
  const due = unwatched
  unwatched = []
  for (const monitor of due) monitor.watch()
}

module.exports = { LossMonitor }
