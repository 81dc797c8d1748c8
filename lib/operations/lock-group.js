// @ts-check
'use strict'

const { contextBoundController, onAbort } = require('./abort.js')
const { Lock } = require('./lock.js')

/** Ordered from best to worst. */
const STATES = ['held', 'suspect', 'released', 'lost']

/** Up to this many locks are read one by one, which is cheaper than ranking them. */
const MAX_UNRANKED = 4

/**
 * @typedef {object} LossSource   how a group learns that one of its locks is lost
 * @property {(controller: AbortController) => void} abortOnLoss
 * @property {() => void} refresh   detects a loss that a blocked event loop has not reported yet
 * @property {() => void} [warnIfReleased]   called for a read of the group's signal, unless it has aborted
 */

/**
 * Several locks that are held together. The group has the worst state of its locks. After the first
 * read of a property, the cost of a read does not depend on their number.
 */
class LockGroup {
  /** Not `locks`, which the program may sort or empty. */
  #members
  #leases
  /** @type {LossSource[] | undefined} */
  #sources
  #token
  /** @type {AbortController | undefined} */
  #controller
  /** @type {(() => number[]) | undefined} */
  #findWeakest

  /**
   * @param {any[]} locks   from `acquire` or from `request`
   * @param {Lock[]} [leases]   the underlying lock of each
   * @param {LossSource[]} [sources]   by default, the signal of each
   */
  constructor(locks, leases = locks, sources) {
    this.locks = [...locks]
    this.#members = locks
    this.#leases = leases
    this.#sources = sources
    const tokens = locks.map((lock) => lock.fencingToken)
    this.#token = tokens.includes(undefined) ? undefined : largest(tokens)
  }

  /**
   * For sequentially acquired locks, only the largest token exceeds those of all earlier holders.
   */
  get fencingToken() {
    return this.#token
  }

  get remaining() {
    return Math.min(...this.#weakest(this.#members).map((lock) => lock.remaining))
  }

  get state() {
    return STATES[largest(this.#weakest(this.#members).map((lock) => STATES.indexOf(lock.state)))]
  }

  get signal() {
    const sources = (this.#sources ??= this.#members.map(signalSource))
    if (this.#controller === undefined) {
      this.#controller = contextBoundController()
      for (const source of sources) source.abortOnLoss(this.#controller)
    }
    const weakest = this.#weakest(sources)
    for (const source of weakest) source.refresh()
    const { signal } = this.#controller
    if (!signal.aborted) for (const source of weakest) source.warnIfReleased?.()
    return signal
  }

  /**
   * Selects a few locks that include the one with the worst state, and the one that expires first.
   *
   * @template T
   * @param {T[]} items   one for each lock
   */
  #weakest(items) {
    if (items.length <= MAX_UNRANKED) return items
    if (this.#findWeakest === undefined) {
      const ranking = Lock.rank(this.#leases)
      // Rust may no longer have the record of a lock that was lost earlier.
      const lost = this.#members.findIndex((lock) => lock.state === 'lost')
      this.#findWeakest = () => (lost >= 0 ? [lost] : ranking.weakest())
    }
    return this.#findWeakest().map((at) => items[at])
  }
}

/**
 * Follows a lock through its `signal`, which checks the lease whenever it is read.
 *
 * @param {{ signal: AbortSignal }} lock
 * @returns {LossSource}
 */
function signalSource(lock) {
  /** @type {AbortController} */
  let group
  const refresh = () => {
    const { signal } = lock
    if (signal.aborted) group.abort(signal.reason)
    return signal
  }
  return {
    refresh,
    abortOnLoss(controller) {
      group = controller
      const signal = refresh()
      if (!signal.aborted) onAbort(signal, () => controller.abort(signal.reason))
    },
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

module.exports = { LockGroup, largest, signalSource }
