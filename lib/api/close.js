// @ts-check
'use strict'

const { Change, Release, AwaitRollbacks } = require('../operations/calls.js')
const { afterDelayed } = require('../operations/delay.js')
const { execute } = require('../operations/dispatch.js')
const engine = require('../binding/engine.js')
const { warnIgnored } = require('../diagnostics/warnings.js')
const { closed } = require('../errors.js')
const option = require('../config/options.js')
const { clearTimeout, setTimeout } = require('../runtime/clock.js')
const { all, settled } = require('../operations/multi-lock.js')

/** @typedef {import('../operations/calls.js').Call} Call */
/** @typedef {import('../binding/lockers.js').Locker} Locker */
/** @typedef {import('./manager.js').Manager} Manager */

/**
 * Closes a manager. Waiting calls fail, and with `release`, its locks are released. Otherwise they
 * are no longer renewed and expire with their TTL. The locks of running Web Locks requests are the
 * exception: they end with their callbacks. With `drain`, it first waits for those callbacks.
 *
 * @param {Manager} manager
 * @param {{ release?: boolean, drain?: number | boolean }} [options]
 * @returns {Promise<void>} fulfilled when all of that is done
 */
async function close(manager, options) {
  if (typeof options === 'object') option.assertKnownOptions('close', ['release', 'drain'], options)
  else if (options && !isProcessEventArgument(options)) {
    warnIgnored(
      'close() ignores an argument that is not an object of options',
      'To wait for running requests, use close({ drain: milliseconds }). To release held locks, use close({ release: true }).',
    )
  }
  const { release = false, drain } = options ?? {}
  option.boolean('release', release)
  const drainTime = option.drain(drain)
  manager.isClosing = true
  for (const listener of manager.closeListeners) listener()
  if (drainTime !== undefined) {
    cancelWaiters(callsOf(manager).filter((call) => !isNeededByCallback(call)))
    await drained(manager, drainTime)
  }
  if (!release) return void (await shutDown(manager, false))
  // Notify the requests first: the next holders may start long before the releases are confirmed.
  manager.isClosed = true
  for (const { monitors = [] } of manager.requests.values()) {
    for (const monitor of monitors) monitor.notifyClosing()
  }
  const releaseRest = () => shutDown(manager, true)
  // After one successful release, send nothing more: each new call would trigger `beforeExit`
  // again.
  manager.released = manager.released?.catch(releaseRest) ?? releaseRest()
  await manager.released
}

/**
 * Whether `value` is what a listener of a signal or of `beforeExit` receives.
 *
 * @param {unknown} value
 */
function isProcessEventArgument(value) {
  return typeof value === 'string' ? value.startsWith('SIG') : value === Number(process.exitCode)
}

/** @param {Manager} manager */
function callsOf(manager) {
  return engine.calls.values().filter((call) => call.manager === manager)
}

/** @param {Call & { scope?: object }} call */
function isNeededByCallback({ manager, scope }) {
  return scope !== undefined && manager.runningScope(scope) !== undefined
}

/** @param {Call[]} calls */
function cancelWaiters(calls) {
  for (const call of calls) {
    if (call.waits) engine.cancel(call, closed(call.resource, 'the manager'))
  }
}

/**
 * Waits until the callbacks of all requests have settled and their locks are released.
 *
 * @param {Manager} manager
 * @param {number} limit   in milliseconds
 * @returns {Promise<void>}
 */
function drained(manager, limit) {
  return new Promise((resolve) => {
    const timer = limit <= option.MAX_TIMER_DELAY ? setTimeout(resolve, limit) : undefined
    manager.requests.onDrained(() => {
      clearTimeout(timer)
      resolve()
    })
  })
}

/**
 * Cancels the waiting calls, and releases or abandons the locks. It may run again with `release`,
 * because an earlier close may have kept the locks.
 *
 * @param {Manager} manager
 * @param {boolean} release
 */
function shutDown(manager, release) {
  const calls = callsOf(manager)
  cancelWaiters(calls)
  if (release) waitFor(calls, manager)
  manager.isClosed = true
  const releases = release ? releaseAll(manager) : []
  // A lock is renewed for as long as its release is delayed.
  const stopped = afterDelayed(
    (call) => call.manager === manager,
    () => engine.closeManager(manager.lockers, manager.number),
  )
  return all([manager.keepOpenFor(all([...releases, stopped])), finish(manager)])
}

/**
 * Releases the locks of a manager.
 *
 * @param {Manager} manager
 * @returns {Promise<unknown>[]} the outcomes, including those of the releases in flight
 */
function releaseAll(manager) {
  // These include the rollbacks of grants to the calls that were just cancelled.
  const inFlight = callsOf(manager).filter((call) => call instanceof Release)
  // A second release could overtake the first, which would then report the lock as lost.
  const releases = inFlight.map(outcomeOf)
  const releasing = new Map(inFlight.map(({ id, name }) => [id, String(name)]))
  for (const locker of manager.lockers) {
    for (const [key, id] of engine.held(locker.number, manager.number)) {
      // An expired lock is not released: another process may have extended it.
      if (releasing.get(id) === key || engine.native.remaining(locker.number, id) === 0) continue
      // Lockers may share their leases.
      releasing.set(id, key)
      releases.push(releaseOne(manager, locker, key, id))
    }
  }
  return releases
}

/**
 * Keeps a manager open until the releases and extensions among `calls` have completed, and the
 * rollbacks of earlier calls have been sent.
 *
 * @param {Call[]} calls
 * @param {Manager} manager
 */
function waitFor(calls, manager) {
  for (const call of calls) if (call instanceof Change) manager.keepOpenDuring(call)
  for (const locker of manager.lockers) {
    manager.keepOpenFor(
      run(new AwaitRollbacks(manager, ''), { locker: manager.reopen(locker), name: '' }),
    )
  }
}

/**
 * Waits until the manager has no releases or rollbacks left.
 *
 * @param {Manager} manager
 */
async function finish({ unfinished }) {
  while (unfinished.size > 0) await settled(unfinished)
}

/**
 * Settles with the outcome of a release that is in flight.
 *
 * @param {Release} call
 * @returns {Promise<void>}
 */
function outcomeOf(call) {
  return new Promise((resolve, reject) => {
    call.onOutcome = (error) => (error ? reject(error) : resolve())
  })
}

/**
 * Releases a lock without its lock object.
 *
 * @param {Manager} manager
 * @param {Locker} heldIn
 * @param {string} name   the full key in Redis
 * @param {string} id
 */
function releaseOne(manager, heldIn, name, id) {
  const key = name.slice(manager.source.prefix().length)
  const call = new Release(manager, manager.resourceOf(key), id)
  return run(call, { key, name, locker: manager.reopen(heldIn) })
}

/**
 * @param {Call} call
 * @param {{ locker: Locker, name: string, key?: string }} where
 */
function run(call, where) {
  return new Promise((resolve, reject) => {
    Object.assign(call, where, { resolve, reject })
    execute(call)
  })
}

module.exports = { close }
