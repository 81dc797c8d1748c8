// @ts-check
'use strict'

// Reentrant requests: a request inside the callback of a request for the same lock runs under that
// lock.
//
// Each running callback has a `Scope`, which the async context carries. An inner request joins the
// nearest open scope that holds its lock, and takes turns there with the other inner requests. A
// scope's result is delayed until its inner requests have ended, so the lock outlives them all.

const { AsyncLocalStorage } = require('node:async_hooks')
const { MAX_TIMER_DELAY } = require('../config/options.js')
const { LockError, describeLock } = require('../errors.js')
const { onAbort, reasonOf } = require('../operations/abort.js')
const { clearTimeout, setTimeout } = require('../runtime/clock.js')
const { lost, timedOut } = require('./errors.js')
const { notSupported } = require('./options.js')
const { withLocks } = require('./with-locks.js')

/** @typedef {import('../api/manager.js').Manager} Manager */
/** @typedef {import('./loss-monitor.js').LossMonitor} LossMonitor */
/** @typedef {import('./options.js').Request} Request */
/** @typedef {import('./with-locks.js').Work} Work */

/**
 * Created on first use, and shared by all managers, because each instance slows down every promise.
 *
 * @type {AsyncLocalStorage<Scope> | undefined}
 */
let context

/** One lock, as one running callback holds it. It is a FIFO read-write lock for inner requests. */
class Hold {
  /**
   * Fulfilled when all inner requests so far have ended.
   *
   * @type {Promise<void> | undefined}
   */
  allEnded
  /**
   * The same, up to the last exclusive one.
   *
   * @type {Promise<void> | undefined}
   */
  #exclusiveEnded
  #pending = { shared: 0, exclusive: 0 }

  /**
   * @param {LossMonitor} monitor
   * @param {Request} request
   * @param {number} minHold   with which the lock was acquired
   */
  constructor(monitor, request, minHold) {
    this.monitor = monitor
    this.request = request
    this.minHold = minHold
  }

  /** @param {'shared' | 'exclusive'} access */
  isAvailable(access) {
    return this.#pending.exclusive === 0 && (access === 'shared' || this.#pending.shared === 0)
  }

  /**
   * Queues an inner request.
   *
   * @param {'shared' | 'exclusive'} access
   * @param {Promise<void>} ended   fulfilled when the request has ended or given up
   * @returns {Promise<void> | undefined} fulfilled when it is the request's turn
   */
  enqueue(access, ended) {
    const turn = access === 'shared' ? this.#exclusiveEnded : this.allEnded
    this.#pending[access] += 1
    ended.then(() => (this.#pending[access] -= 1))
    this.allEnded = after([this.allEnded, ended])
    if (access === 'exclusive') this.#exclusiveEnded = this.allEnded
    return turn
  }
}

/** A callback that is running under locks, or was. */
class Scope {
  /**
   * @param {Manager} manager
   * @param {Map<string, Hold>} holds   by `keysOf`; emptied when the callback settles
   */
  constructor(manager, holds) {
    this.manager = manager
    this.holds = holds
    // Skip ended scopes, or a callback that schedules the next request would retain all before it.
    let parent = context?.getStore()
    while (parent?.holds.size === 0) parent = parent.parent
    /** @type {Scope | undefined} */
    this.parent = parent
  }

  /**
   * Runs `work` in this scope, and settles like it once its inner requests have ended.
   *
   * @param {Work} work
   */
  async run(work) {
    const holds = [...this.holds.values()]
    context ??= new AsyncLocalStorage()
    try {
      return await context.run(this, () => work(holds.map(({ monitor }) => monitor)))
    } finally {
      this.holds.clear()
      await after(holds.map(({ allEnded }) => allEnded))
    }
  }
}

/**
 * Like `withLocks`, but uses the locks that the calling async context already holds.
 *
 * @param {Manager} manager
 * @param {Request} request
 * @param {Work} work
 */
async function withReentrancy(manager, request, work) {
  const { signal, minHold } = request.options
  if (signal?.aborted) throw reasonOf(signal)
  manager.assertOpen(request.name)
  const keys = keysOf(manager, request)
  /** @param {{ monitor: LossMonitor, minHold: number }[]} locks */
  const run = (locks) => {
    const holds = locks.map(({ monitor, minHold }) => new Hold(monitor, request, minHold))
    return new Scope(manager, new Map(holds.map((hold, at) => [keys[at], hold]))).run(work)
  }
  const outer = keys.map((key) => findHold(manager, key)).filter((hold) => hold !== undefined)
  if (outer.length === 0) {
    return await withLocks(manager, request, (monitors) =>
      monitors ? run(monitors.map((monitor) => ({ monitor, minHold }))) : work(null),
    )
  }
  assertCompatible(request, outer, keys.length)
  // One permit admits one worker.
  const access = request.mode === 'shared' && request.permits === undefined ? 'shared' : 'exclusive'
  const isBusy = !outer.every((hold) => hold.isAvailable(access))
  if (isBusy && request.ifAvailable) return await after([]).then(() => work(null))
  return await takeTurn(manager, request, outer, access, isBusy, () => run(outer))
}

/**
 * Identifies each lock of a request among those of its manager. The database and the key prefix of
 * a client may change.
 *
 * @param {Manager} manager
 * @param {Request} request
 */
function keysOf(manager, { resource }) {
  const settings = manager.source.settings()
  const databases = (settings.nodes ?? [settings]).map(
    (/** @type {{ db?: number }} */ { db }) => db,
  )
  return [resource]
    .flat()
    .map((one) => `${databases} ${manager.source.prefix()}${manager.keyOf(one)}`)
}

/**
 * @param {Manager} manager
 * @param {string} key
 */
function findHold(manager, key) {
  for (let scope = context?.getStore(); scope !== undefined; scope = scope.parent) {
    if (scope.manager === manager && scope.holds.has(key)) return scope.holds.get(key)
  }
  return undefined
}

/**
 * Throws unless the `outer` holds cover everything that `request` asks for.
 *
 * @param {Request} request
 * @param {Hold[]} outer
 * @param {number} count   of the requested locks
 */
function assertCompatible(request, outer, count) {
  const { name, mode, permits, options } = request
  /** @param {string} reason */
  const deadlock = (reason) =>
    new LockError(`a request for ${describeLock(name)} could wait for itself: ${reason}`, {
      code: 'ERR_LOCK_DEADLOCK',
      resource: name,
    })
  if (outer.length < count) {
    const held = describeLock(outer.map(({ monitor }) => monitor.name))
    throw deadlock(`its caller holds only ${held}; request all of the names first`)
  }
  for (const { request: held, minHold } of outer) {
    if (permits !== held.permits || (mode === 'exclusive' && held.mode === 'shared')) {
      throw deadlock(
        `it asks for ${describeMode(request)}, but its caller has ${describeMode(held)}`,
      )
    }
    if (options.minHold > minHold) {
      throw notSupported(
        `Expected \`minHold\` of a reentrant request to be at most the outer ${minHold}; got ${options.minHold}`,
      )
    }
  }
}

/** @param {Request} request */
function describeMode({ mode, permits }) {
  return permits === undefined ? `${mode} mode` : `one of ${permits} permits`
}

/**
 * Waits for the earlier inner requests, and calls `run`. Rejects as soon as a lock is lost.
 *
 * @param {Manager} manager
 * @param {Request} request
 * @param {Hold[]} outer
 * @param {'shared' | 'exclusive'} access
 * @param {boolean} isBusy   whether the request has to wait
 * @param {() => Promise<unknown>} run
 */
function takeTurn(manager, { name, options: { signal, timeout } }, outer, access, isBusy, run) {
  return new Promise((resolve, reject) => {
    const ended = outer.find(({ monitor }) => monitor.signal.aborted)
    if (ended) return reject(lost(manager, name, ended.monitor))

    let isWaiting = true
    let leave = () => {}
    /** @type {Promise<void>} */
    const left = new Promise((resolve) => (leave = resolve))
    /** @param {unknown} reason */
    const giveUp = (reason) => {
      if (!isWaiting) return
      isWaiting = false
      leave()
      reject(reason)
    }
    const unsubscribes = outer.map(({ monitor }) =>
      onAbort(monitor.signal, () => {
        const error = lost(manager, name, monitor)
        giveUp(error)
        reject(error)
      }),
    )
    if (signal) unsubscribes.push(onAbort(signal, () => giveUp(reasonOf(signal))))
    if (isBusy && timeout <= MAX_TIMER_DELAY) {
      const timer = setTimeout(() => giveUp(timedOut(name, timeout)), timeout)
      unsubscribes.push(() => clearTimeout(timer))
    }
    left.then(() => unsubscribes.forEach((unsubscribe) => unsubscribe()))

    // A callback may have blocked the event loop until the lease expired.
    const checkForLoss = () => outer.forEach(({ monitor }) => monitor.refresh())
    after(outer.map((hold) => hold.enqueue(access, left))).then(() => {
      checkForLoss()
      if (!isWaiting) return
      isWaiting = false
      const result = run().finally(checkForLoss)
      result.then(leave, leave)
      result.then(resolve, reject)
    })
  })
}

/** @param {(Promise<void> | undefined)[]} promises */
async function after(promises) {
  for (const promise of promises) await promise
}

module.exports = { withReentrancy }
