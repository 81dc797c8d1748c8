// @ts-check
'use strict'

const { Slots } = require('../runtime/slots.js')
const { LongWaitDetector } = require('./long-wait.js')

/** @typedef {import('./with-locks.js').ActiveRequest} ActiveRequest */

/** The Web Locks requests of one manager that are waiting or running. */
class RequestRegistry {
  /** @type {Slots<ActiveRequest>} */
  #requests = new Slots()
  #longWaits = new LongWaitDetector(this.#requests)
  /** The number of callbacks that are still running after their request has lost its lock. */
  #lostCallbacks = 0
  /** @type {(() => void)[]} */
  #onDrained = []

  get size() {
    return this.#requests.size
  }

  /** A snapshot of the requests, in call order. */
  values() {
    return this.#requests.values().sort((one, other) => one.startedAt - other.startedAt)
  }

  /** @param {ActiveRequest} request */
  has(request) {
    return this.#requests.get(request.slot) === request
  }

  /** @param {ActiveRequest} request */
  add(request) {
    request.slot = this.#requests.add(request)
    this.#longWaits.added(request)
  }

  /** @param {ActiveRequest} request   has received its locks */
  granted(request) {
    this.#longWaits.granted(request)
  }

  /** @param {ActiveRequest} request */
  delete(request) {
    this.#requests.delete(request.slot)
    this.#longWaits.deleted(request)
    this.#notifyIfDrained()
  }

  /**
   * Makes `onDrained` wait for the result of a callback whose lock was lost.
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
