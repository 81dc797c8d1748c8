// @ts-check
'use strict'

// Warns about a request that waits for long behind another request of its own manager. It may have
// been made inside the holder's callback, and then waits forever. Only `AsyncLocalStorage` could
// show that, and it would slow down every promise of the program.

const { warn } = require('../diagnostics/warnings.js')
const { describeLock } = require('../errors.js')
const { clearInterval, performance, setInterval } = require('../runtime/clock.js')

/** @typedef {import('./with-locks.js').ActiveRequest} ActiveRequest */

/** A wait is long after this many check intervals. The interval is the waiter's TTL. */
const LONG_WAIT = 3
/** With this limit on the interval, the warning comes within a minute. */
const MAX_INTERVAL = 15_000

const ADVICE =
  "If the request was made inside the holder's callback, it waits forever, and no other process " +
  'gets the lock. Create the manager with { reentrant: true }, or pass the lock to the inner function.'

class LongWaitDetector {
  #requests
  /**
   * The number of requests for each name.
   *
   * @type {Map<string, number>}
   */
  #counts = new Map()
  /** @type {WeakSet<ActiveRequest>} */
  #reportedHolders = new WeakSet()
  /**
   * Runs only while several requests have the same name.
   *
   * @type {NodeJS.Timeout | undefined}
   */
  #timer
  #interval = Infinity

  /** @param {Iterable<ActiveRequest>} requests   all requests of the manager */
  constructor(requests) {
    this.#requests = requests
  }

  /** @param {ActiveRequest} active */
  added(active) {
    const { name } = active.request
    if (typeof name === 'string') this.#increment(name, active)
    else for (const one of name) this.#increment(one, active)
  }

  /** @param {ActiveRequest} active */
  deleted({ request: { name } }) {
    if (typeof name === 'string') this.#decrement(name)
    else for (const one of name) this.#decrement(one)
  }

  /**
   * @param {string} name
   * @param {ActiveRequest} active
   */
  #increment(name, active) {
    const count = this.#counts.get(name) ?? 0
    this.#counts.set(name, count + 1)
    if (count === 0 || !mayWaitForItself(active) || intervalOf(active) >= this.#interval) return
    clearInterval(this.#timer)
    this.#interval = intervalOf(active)
    this.#timer = setInterval(() => this.#check(), this.#interval).unref()
  }

  /** @param {string} name */
  #decrement(name) {
    const count = this.#counts.get(name) ?? 1
    if (count === 1) this.#counts.delete(name)
    else this.#counts.set(name, count - 1)
  }

  #check() {
    const now = performance.now()
    /** @type {Map<string, ActiveRequest>} */
    const holders = new Map()
    /** @type {[name: string, waiter: ActiveRequest][]} */
    const waiters = []
    for (const active of this.#requests) {
      for (const name of [active.request.name].flat()) {
        if (this.#counts.get(name) === 1) continue
        if (active.monitors !== undefined) holders.set(name, holders.get(name) ?? active)
        else if (mayWaitForItself(active)) waiters.push([name, active])
      }
    }
    for (const [name, waiter] of waiters) {
      const holder = holders.get(name)
      if (holder === undefined || this.#reportedHolders.has(holder)) continue
      const waited = Math.round(now - Math.max(holder.since, waiter.since))
      if (waited < LONG_WAIT * intervalOf(waiter)) continue
      this.#reportedHolders.add(holder)
      const message = `a request for ${describeLock(name)} has waited ${waited} ms behind a request of the same manager, which is not reentrant`
      warn('DIST_LOCK_LONG_WAIT', message, ADVICE)
    }
    if (waiters.length > 0) return
    clearInterval(this.#timer)
    this.#interval = Infinity
  }
}

/** @param {ActiveRequest} active */
function mayWaitForItself({ manager, request }) {
  return !request.ifAvailable && !request.isCampaign && !manager.isReentrant
}

/** @param {ActiveRequest} active */
function intervalOf({ request }) {
  return Math.min(request.options.ttl, MAX_INTERVAL)
}

module.exports = { LongWaitDetector }
