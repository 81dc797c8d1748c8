'use strict'

const { contextBoundController } = require('../operations/abort.js')
const { setTimeout } = require('../runtime/clock.js')
const { LockLostError } = require('../errors.js')
const { Lock } = require('../operations/lock.js')

/**
 * Watching a lock costs as much as acquiring it, and most are released before anybody could take them away. So
 * watching begins after this many milliseconds, and then also reports what happened before; or the answer to the
 * release does.
 */
const SOON = 5

/** @type {End[]} */
let young = []

/** Learns how the lock of a request ends. */
class End {
  /** How it has ended, if not by our release. */
  how = undefined
  #name
  #lock
  #told = undefined
  #controller = undefined
  #isOld = false
  /** The callback is done, so the only news left is that the lock's time is over. */
  isReleasing = false
  /** Nobody waits for the news any more. */
  isPast = false

  constructor(name, lock) {
    this.#name = name
    this.#lock = lock
    this.#begin()
  }

  #begin() {
    // It keeps the process alive: the lock may be gone by then, and its request has to hear of that.
    if (young.push(this) === 1) setTimeout(watchAll, SOON)
  }

  /** Aborts when the lock has ended in any way but by our release. */
  get signal() {
    this.#controller ??= contextBoundController()
    if (this.look() !== undefined) this.#controller.abort(this.loss)
    return this.#controller.signal
  }

  /** The error for how it has ended. */
  get loss() {
    return new LockLostError(this.#name, this.how === 'over' ? 'over' : 'gone')
  }

  /** Returns `how`, and notices what was not told yet because the event loop was blocked. */
  look() {
    if (this.how === undefined && !this.isReleasing) {
      const how = Lock.howEnded(this.#lock)
      if (how !== undefined) this.#tell(how)
    }
    return this.how
  }

  /**
   * Resolves with what `start` passes to its callback; or, if the lock ends in any way but by our release,
   * with how it ended.
   *
   * @param {(done: (value?: unknown) => void) => void} start
   */
  or(start) {
    return new Promise((resolve) => {
      this.#told = resolve
      if (this.how !== undefined) resolve(this.how)
      start(resolve)
    })
  }

  /** Its manager is about to release the lock, while the callback may be at work. */
  notifyClosing() {
    if (this.look() === undefined && !this.isReleasing) this.#tell('released')
  }

  /** Our release has found that it was gone. */
  tellGone() {
    this.#tell('gone')
  }

  #tell(how) {
    this.how = how
    this.#told?.(how)
    this.#controller?.abort(this.loss)
  }

  watch() {
    if (this.isPast || this.how !== undefined) return
    // Its release will most likely be answered in a moment.
    if (this.isReleasing && !this.#isOld) {
      this.#isOld = true
      return this.#begin()
    }
    if (this.look() !== undefined) return
    Lock.onEnd(this.#lock, (how) => {
      if (!this.isReleasing || how === 'over') this.#tell(how)
    })
  }
}

function watchAll() {
  const due = young
  young = []
  for (const end of due) end.watch()
}

module.exports = { End }
