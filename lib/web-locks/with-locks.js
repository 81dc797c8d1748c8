// @ts-check
'use strict'

// The life of one request: acquire the locks, run the callback, release the locks.

const engine = require('../binding/engine.js')
const { reasonOf } = require('../operations/abort.js')
const { Acquire, Release } = require('../operations/calls.js')
const { execute } = require('../operations/dispatch.js')
const { Lock } = require('../operations/lock.js')
const { MultiAcquire } = require('../operations/multi-lock.js')
const { dispatchAcquire } = require('../operations/tracing.js')
const { performance, setImmediate } = require('../runtime/clock.js')
const { lost, timedOut } = require('./errors.js')
const { LossMonitor } = require('./loss-monitor.js')

/** @typedef {import('../api/manager.js').Manager} Manager */
/** @typedef {import('./options.js').Request} Request */

/**
 * Receives one monitor for each name, or `null` if the lock was not available.
 *
 * @typedef {(monitors: LossMonitor[] | null) => unknown} Work
 */

/** A request that is waiting for its locks or holding them. */
class ActiveRequest {
  /**
   * One for each name, once the callback has started.
   *
   * @type {LossMonitor[] | undefined}
   */
  monitors = undefined
  /**
   * The same from the grant on, while the request can still be cancelled.
   *
   * @type {LossMonitor[] | undefined}
   */
  #granted = undefined
  /** Whether the callback has started and not yet settled. */
  isRunning = false
  /** Its number in the manager's registry. */
  slot = -1
  startedAt = performance.now()

  /**
   * @param {Manager} manager
   * @param {Request} request
   */
  constructor(manager, request) {
    const { resource, owner, options } = request
    this.manager = manager
    this.request = request
    this.mayWaitForItself = !request.ifAvailable && !request.isCampaign && !manager.isReentrant
    this.call =
      typeof resource === 'string'
        ? new Acquire(manager, resource, owner, options)
        : new MultiAcquire(manager, resource, owner, options)
    this.call.holder = this
  }

  /** When the locks were granted, or else when the request began to wait. */
  get since() {
    return this.startedAt + (this.call.value?.acquireDelay ?? 0)
  }

  /** The lock of a request for one name, once it is granted. */
  get lock() {
    return this.monitors?.[0].lock
  }

  /**
   * @param {Lock[]} locks
   * @param {number} watcher
   */
  granted(locks, watcher) {
    const { name } = this.request
    this.#granted = locks.map(
      (lock, at) => new LossMonitor(typeof name === 'string' ? name : name[at], lock, watcher),
    )
  }

  /** Takes over the granted locks. */
  begin() {
    this.call.locker.retain()
    this.manager.requests.granted(this)
    return (this.monitors = this.#granted ?? [])
  }

  /** Unregisters the request, and lets Rust drop the records of its locks. */
  finish() {
    const { manager, monitors } = this
    if (monitors !== undefined) {
      for (const { lock } of monitors) Lock.forget(lock)
      this.call.locker.release()
    }
    manager.requests.delete(this)
    manager.detach()
  }
}

/**
 * Runs `work` while holding the locks of `request`. Rejects as soon as one of them is lost.
 *
 * @param {Manager} manager
 * @param {Request} request
 * @param {Work} work
 */
async function withLocks(manager, request, work) {
  const { name, options } = request
  if (options.signal?.aborted) throw reasonOf(options.signal)
  const active = new ActiveRequest(manager, request)
  const { call } = active
  manager.requests.add(active)
  /** @type {any} */
  let result
  try {
    const granted = await dispatchAcquire(call)
    // An abort or a close cancels the request until the callback is called, even if it races with
    // the grant.
    if (granted) engine.finish(call)
    if (call.isCancelled) throw call.reason
    if (granted) {
      const monitors = active.begin()
      result = start(work, monitors)
      if (isObject(result)) await untilSettledOrLost(active, result)
      if (!monitors.some(isLost)) await releaseAll(manager, monitors)
      const ended = monitors.find(isLost)
      if (ended !== undefined) throw lost(manager, name, ended)
      return isObject(result) ? await result : result
    }
    if (!request.ifAvailable) throw timedOut(name, options.timeout)
  } finally {
    if (active.monitors?.some(isLost)) finishAfterLoss(active, result)
    else active.finish()
  }
  return await work(null)
}

/** @param {LossMonitor} monitor */
const isLost = (monitor) => monitor.isLost

/** @param {unknown} value */
const isObject = (value) =>
  (typeof value === 'object' && value !== null) || typeof value === 'function'

/**
 * Calls `work`. Returns a promise, or the result itself if that cannot be a promise.
 *
 * @param {Work} work
 * @param {LossMonitor[]} monitors
 */
function start(work, monitors) {
  try {
    const result = work(monitors)
    return isObject(result) ? resolved(result) : result
  } catch (error) {
    return rejected(error)
  }
}

/**
 * Converts a thenable to a promise. It reads `then` only once, because that getter may throw.
 *
 * @param {unknown} work
 */
async function resolved(work) {
  return work
}

/**
 * Avoids `Promise.reject`: replacements such as zone.js report it as unhandled before it is
 * awaited.
 *
 * @param {unknown} error
 */
async function rejected(error) {
  throw error
}

/**
 * @param {ActiveRequest} active
 * @param {any} result   the promise of its callback
 * @returns {Promise<void>}
 */
function untilSettledOrLost(active, result) {
  stayAliveForOneTurn()
  return new Promise((resolve) => {
    active.isRunning = true
    const settled = () => {
      active.isRunning = false
      resolve()
    }
    result.then(settled, settled)
    for (const monitor of active.monitors ?? []) {
      if (monitor.isLost) resolve()
      monitor.onEnd = resolve
    }
  })
}

let isStayingAlive = false

/**
 * A callback may have blocked the event loop beyond its lease. The report of that loss does not keep
 * the process alive, so give it time to arrive.
 */
function stayAliveForOneTurn() {
  if (isStayingAlive) return
  isStayingAlive = true
  setImmediate(() => (isStayingAlive = false))
}

/**
 * @param {Manager} manager
 * @param {LossMonitor[]} monitors
 */
function releaseAll(manager, monitors) {
  if (monitors.length === 1) return release(manager, monitors[0])
  return Promise.all(monitors.map((monitor) => release(manager, monitor)))
}

/**
 * Releases a lock, even if the manager has since been closed. The wait ends early if the lease
 * does. A failed release is not an error: it is retried like any other, or the lock expires with
 * its TTL.
 *
 * @param {Manager} manager
 * @param {LossMonitor} monitor
 * @returns {Promise<void>}
 */
function release(manager, monitor) {
  return new Promise((resolve) => {
    const { lock } = monitor
    monitor.isReleasing = true
    monitor.onEnd = resolve
    const call = new Release(manager, lock.resource, lock.id, lock)
    call.resolve = (/** @type {boolean} */ wasHeld) => {
      // A release by `close` shows in the lock's state only once it has been sent.
      if (!wasHeld) monitor.report(manager.released ? 'released' : 'gone')
      resolve()
    }
    call.reject = () => resolve()
    call.selectLocker()
    execute(call)
  })
}

/**
 * Ends a request that has lost a lock. Its callback may still be running: `close({ drain })` waits
 * for it, and the other locks of a list stay held until it has settled.
 *
 * @param {ActiveRequest} active
 * @param {unknown} result   of its callback
 */
async function finishAfterLoss(active, result) {
  const { manager, monitors = [] } = active
  const isHeld = (/** @type {LossMonitor} */ one) => one.how === undefined && !one.isReleasing
  const settled = active.isRunning && manager.requests.drainAwaits(result)
  if (monitors.some(isHeld)) {
    await settled
    await releaseAll(manager, monitors.filter(isHeld))
  }
  active.finish()
}

module.exports = { ActiveRequest, rejected, withLocks }
