// @ts-check
'use strict'

const { LongWaitDetector } = require('./long-wait.js')

/** @typedef {import('./with-locks.js').ActiveRequest} ActiveRequest */

/** The Web Locks requests of one manager that are waiting or running, in call order. */
class RequestRegistry {
  /** @type {Set<ActiveRequest>} */
  #requests = new Set()
  #longWaits = new LongWaitDetector(this.#requests)
  /** The number of callbacks that are still running after their request has lost its lock. */
  #lostCallbacks = 0
  /** @type {(() => void)[]} */
  #onDrained = []

  get size() {
    return this.#requests.size
  }

  [Symbol.iterator]() {
    return this.#requests.values()
  }

  /** @param {ActiveRequest} request */
  has(request) {
    return this.#requests.has(request)
  }

  /** @param {ActiveRequest} request */
  add(request) {
    this.#requests.add(request)
    this.#longWaits.added(request)
  }

  /** @param {ActiveRequest} request */
  delete(request) {
    this.#requests.delete(request)
    this.#longWaits.deleted(request)
    this.#notifyIfDrained()
  }

  /**
   * Makes `drained` wait for the result of a callback whose lock was lost.
   *
   * @param {unknown} result
   * @returns {Promise<void>} fulfilled when it has settled
   */
  async drainAwaits(result) {
    this.#lostCallbacks += 1
    try {
      await result
    } catch {
      // The request has already rejected with the loss.
    }
    this.#lostCallbacks -= 1
    this.#notifyIfDrained()
  }

  /**
   * Calls `listener` as soon as no request is left and no callback is running.
   *
   * @param {() => void} listener
   */
  onDrained(listener) {
    this.#onDrained.push(listener)
    this.#notifyIfDrained()
  }

  #notifyIfDrained() {
    if (this.#onDrained.length === 0 || this.size > 0 || this.#lostCallbacks > 0) return
    for (const listener of this.#onDrained.splice(0)) listener()
  }
}

module.exports = { RequestRegistry }
