// @ts-check
'use strict'

const { contextBoundController } = require('./abort.js')

/** Ordered from best to worst. */
const STATES = ['held', 'suspect', 'released', 'lost']

/** Several locks that are held together. The group has the worst state of its locks. */
class LockGroup {
  /** @type {AbortController | undefined} */
  #controller

  /** @param {any[]} locks   from `acquire` or from `request` */
  constructor(locks) {
    this.locks = locks
  }

  /**
   * For sequentially acquired locks, only the largest token exceeds those of all earlier holders.
   */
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
    // The signals of the individual locks are up to date even after the event loop was blocked.
    const lost = this.locks.find((lock) => lock.signal.aborted)
    if (lost) this.#controller.abort(lost.signal.reason)
    return this.#controller.signal
  }

  #watch() {
    const controller = contextBoundController()
    for (const { signal } of this.locks) {
      signal.addEventListener('abort', () => controller.abort(signal.reason), { once: true })
    }
    return controller
  }
}

/**
 * The maximum of an array of any length. `Math.max` accepts only some ten thousand arguments.
 *
 * @param {number[]} numbers
 */
function largest(numbers) {
  return numbers.reduce((one, other) => Math.max(one, other))
}

module.exports = { LockGroup, largest }
