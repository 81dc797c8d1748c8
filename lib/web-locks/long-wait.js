// @ts-check
'use strict'

// Warns about a request that waits for long behind another request of its own manager. It may have
// been made inside the holder's callback, and then waits forever. Only `AsyncLocalStorage` can
// show that. It slows down every promise, so only reentrant managers use it, and it can lose its context.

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
const REENTRANT_ADVICE =
  "If the request was made inside the holder's callback, it has lost its async context and waits " +
  'forever. That happens in event listeners and in the callbacks of shared connections. Await a ' +
  'promise instead, or wrap the callback in AsyncResource.bind().'

class LongWaitDetector {
  #requests
  /**
   * The number of requests that hold each name, and of those that wait and may be nested.
   *
   * @type {Map<string, { holders: number, waiters: number }>}
   */
  #counts = new Map()
  /** @type {WeakSet<ActiveRequest>} */
  #reportedHolders = new WeakSet()
  /**
   * Runs only while a request waits for a name that the manager holds.
   *
   * @type {NodeJS.Timeout | undefined}
   */
  #timer
  #interval = Infinity

  /** @param {{ values(): ActiveRequest[] }} requests   all requests of the manager */
  constructor(requests) {
    this.#requests = requests
  }

  /** @param {ActiveRequest} active   has begun to wait */
  added(active) {
    if (active.mayWaitForItself) this.#count(active, 1, 0)
  }

  /** @param {ActiveRequest} active   has received its locks */
  granted(active) {
    this.#count(active, active.mayWaitForItself ? -1 : 0, 1)
  }

  /** @param {ActiveRequest} active   has ended */
  deleted(active) {
    if (active.monitors !== undefined) this.#count(active, 0, -1)
    else if (active.mayWaitForItself) this.#count(active, -1, 0)
  }

  /**
   * @param {ActiveRequest} active
   * @param {number} waiters
   * @param {number} holders
   */
  #count(active, waiters, holders) {
    const { name, mode, permits } = active.request
    const capacity = permits ?? (mode === 'shared' ? Infinity : 1)
    for (const one of typeof name === 'string' ? [name] : name) {
      let counts = this.#counts.get(one)
      if (counts === undefined) this.#counts.set(one, (counts = { holders: 0, waiters: 0 }))
      counts.waiters += waiters
      counts.holders += holders
      const total = counts.waiters + counts.holders
      if (total === 0) this.#counts.delete(one)
      // Even a shared request may wait for its shared caller, behind a writer in another process.
      const isBlocked = waiters > 0 || (holders > 0 && total > capacity)
      if (isBlocked && counts.waiters > 0 && counts.holders > 0) this.#start(intervalOf(active))
    }
  }

  /** @param {number} interval */
  #start(interval) {
    if (interval >= this.#interval) return
    clearInterval(this.#timer)
    this.#interval = interval
    this.#timer = setInterval(() => this.#check(), interval).unref()
  }

  #check() {
    const now = performance.now()
    /** @type {Map<string, ActiveRequest>} */
    const oldestHolders = new Map()
    /** @type {[name: string, waiter: ActiveRequest][]} */
    const waiters = []
    for (const active of this.#requests.values()) {
      for (const name of [active.request.name].flat()) {
        const counts = this.#counts.get(name)
        if (!counts?.holders || !counts.waiters) continue
        if (active.monitors !== undefined) {
          const oldest = oldestHolders.get(name)
          if (oldest === undefined || active.since < oldest.since) oldestHolders.set(name, active)
        } else if (active.mayWaitForItself) waiters.push([name, active])
      }
    }
    for (const [name, waiter] of waiters) {
      const holder = oldestHolders.get(name)
      if (holder === undefined || this.#reportedHolders.has(holder)) continue
      // A request that precedes every holder's grant was not made inside their callbacks.
      if (waiter.startedAt < holder.since) continue
      const waited = Math.round(now - waiter.since)
      if (waited < LONG_WAIT * intervalOf(waiter)) continue
      this.#reportedHolders.add(holder)
      const message = `a request for ${describeLock(name)} has waited ${waited} ms behind a request of the same manager`
      warn('DIST_LOCK_LONG_WAIT', message, holder.request.isReentrant ? REENTRANT_ADVICE : ADVICE)
    }
    if (waiters.length > 0) return
    clearInterval(this.#timer)
    this.#interval = Infinity
  }
}

/** @param {ActiveRequest} active */
function intervalOf({ request }) {
  return Math.min(request.options.ttl, MAX_INTERVAL)
}

module.exports = { LongWaitDetector }
