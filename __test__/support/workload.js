'use strict'

// A paced workload of every kind of request, which records what happens to each call.

const { setTimeout: sleep } = require('node:timers/promises')
const { range } = require('./queue.js')
const { deferred } = require('./web-locks.js')

const [ROUND_INTERVAL, HOLD, MIN_HOLD] = [100, 3, 200]

/**
 * @typedef {object} Call
 * @property {number} manager   the index of its manager
 * @property {string | string[]} names
 * @property {object} options
 * @property {string} owner   identifies the call in Redis
 * @property {number} calledAt
 * @property {number} [startedAt]   when its callback started
 * @property {number} [settledAt]
 * @property {string} [result]   `done`, `busy`, or an error's description
 */

class Workload {
  /** @type {Call[]} */
  calls = []
  /** Descriptions of the grants that broke a safety rule. */
  violations = []
  #managers
  #locks = new Map()
  #stopped = deferred()
  #timer
  #isWarmingUp = true

  constructor(managers) {
    this.#managers = managers
    let round = 0
    let lastRound = []
    this.#timer = setInterval(() => {
      if (this.#isWarmingUp && lastRound.some((call) => !call.startedAt && !call.result)) return
      const first = this.calls.length
      this.#startRound(round++)
      lastRound = this.calls.slice(first)
    }, ROUND_INTERVAL)
  }

  /** Starts rounds at a fixed rate. Until then, each waits for the last, so a slow machine builds no backlog. */
  endWarmUp() {
    this.#isWarmingUp = false
  }

  /** Starts no more rounds, and ends the long jobs. */
  stop() {
    clearInterval(this.#timer)
    this.#stopped.open()
  }

  /** The work of a long job. */
  untilStopped = () => this.#stopped.promise

  /** Starts and records one more request. */
  request(manager, names, options = {}, work = () => sleep(HOLD)) {
    const owner = String(this.calls.length)
    const call = { manager, names, options, owner, calledAt: performance.now() }
    this.calls.push(call)
    this.#managers[manager]
      .request(names, { ...options, owner }, (lock) =>
        lock ? this.#hold(call, lock, work) : 'busy',
      )
      .catch((error) => (error.name === 'TimeoutError' ? 'busy' : `${error.code}: ${error}`))
      .then((result) => Object.assign(call, { result, settledAt: performance.now() }))
    return call
  }

  #startRound(round) {
    const request = (...args) => this.request(round % this.#managers.length, ...args)
    for (const manager of this.#managers.keys()) this.request(manager, 'mutex')
    request('document', { mode: round % 3 === 0 ? 'exclusive' : 'shared' })
    range(3).forEach(() => request('pool', { permits: 2 }))
    request(['ledger', `account:${round % 3}`])
    request(['row:1', 'row:2', `row:${3 + (round % 3)}`], { inTurn: true })
    // These lists share a batch.
    for (const number of range(4)) request([`from:${round}:${number}`, `to:${round}:${number}`])
    if (round % 5 === 0) request('rate-limit', { minHold: MIN_HOLD })

    // A grant that a failover has lost shows only if it is still held afterwards.
    const list = range(3).map((part) => `job:${round}:${part}`)
    const jobs = [
      [list[0], {}],
      [list[0], { ifAvailable: true }],
      [list[0], { permits: 2 }],
      [list, {}],
      [list, { inTurn: true }],
    ]
    request(...jobs[round % jobs.length], this.untilStopped)
  }

  async #hold(call, granted, work) {
    call.startedAt = performance.now()
    const locks = (granted.locks ?? [granted]).map((lock) => this.#enter(call, lock))
    await work()
    for (const { holders } of locks) holders.delete(call)
    return 'done'
  }

  #enter(call, { name, fencingToken }) {
    const lock = this.#locks.get(name) ?? { holders: new Set(), token: 0, busyUntil: 0 }
    const check = (isSafe, fault) => isSafe || this.violations.push(`${name}: ${fault}`)
    const capacity = Math.min(...[...lock.holders.add(call)].map(capacityOf))
    check(lock.holders.size <= capacity, `${lock.holders.size} holders`)
    check(capacity > 1 || fencingToken > lock.token, 'the fencing token did not increase')
    check(call.startedAt >= lock.busyUntil, 'granted within minHold')
    lock.token = Math.max(lock.token, fencingToken)
    // The grant came no earlier than this, however late its callback started.
    lock.busyUntil = Math.max(call.calledAt, lock.busyUntil) + (call.options.minHold ?? 0) * 0.99
    this.#locks.set(name, lock)
    return lock
  }
}

const capacityOf = ({ options }) => options.permits ?? (options.mode === 'shared' ? Infinity : 1)

module.exports = { Workload, capacityOf }
