'use strict'

const { Change, Release, AwaitRollbacks } = require('../operations/calls.js')
const { execute } = require('../operations/dispatch.js')
const engine = require('../binding/engine.js')
const { closed } = require('../errors.js')
const option = require('../config/options.js')
const { all, settled } = require('../operations/multi-lock.js')

/**
 * Closes a manager: waiting calls fail, and `release` releases the locks it holds. Without that, they are no longer
 * renewed and live until their ttl is over; except those of running requests, which end with their callbacks.
 *
 * @param {import('./manager.js').Manager} manager
 * @param {{ release?: boolean }} [options]
 * @returns {Promise<void>} fulfilled when all of that is done
 */
async function close(manager, options) {
  if (typeof options === 'object') option.assertKnownOptions('close', ['release'], options)
  const { release = false } = options ?? {}
  if (!option.boolean('release', release)) return void (await end(manager, false))
  // First: the next holders may begin long before the releases are answered.
  manager.isClosed = true
  for (const request of manager.requests) request.end?.notifyClosing()
  const releaseRest = () => end(manager, true)
  // Once that is done, nothing is left, and a listener of `beforeExit` would be called again after each new call.
  manager.released = manager.released?.catch(releaseRest) ?? releaseRest()
  await manager.released
}

/** Does what is left to do: an earlier close may have kept the locks. */
function end(manager, release) {
  const calls = engine.calls.filter((call) => call?.manager === manager)
  for (const call of calls) {
    if (call.waits) engine.cancel(call, closed(call.resource, 'the manager'))
  }
  if (release) waitFor(calls, manager)
  manager.isClosed = true
  // Among them now those that give back what the waiters were granted.
  const asked = [...engine.calls, ...engine.delayed.keys()]
  const begun = asked.filter(
    (call) => release && call instanceof Release && call.manager === manager,
  )
  // A second release could overtake the first, whose caller would then hear that the lock was lost.
  const releases = begun.map(outcomeOf)
  const releasing = new Map(begun.map(({ id, name }) => [id, name]))
  const { lockers } = manager
  const byNumber = new Map(lockers.map((locker) => [locker.number, locker]))
  for (const { locker, key, id } of engine.closeGroup(lockers, manager.number, release)) {
    if (releasing.get(id) !== key) releases.push(releaseOne(manager, byNumber.get(locker), key, id))
  }
  return all([manager.keepOpenFor(all(releases)), finish(manager)])
}

/** Keeps a manager open until releases among these calls have ended, and what earlier ones have given up is undone. */
function waitFor(calls, manager) {
  for (const call of calls) if (call instanceof Change) manager.keepOpenDuring(call)
  for (const locker of manager.lockers) {
    manager.keepOpenFor(
      carriedOut(new AwaitRollbacks(manager, ''), { locker: manager.reopen(locker), name: '' }),
    )
  }
}

/** Waits until all locks are given back that this manager's callers never got. */
async function finish({ unfinished }) {
  while (unfinished.size > 0) await settled(unfinished)
}

/** Is settled as a release that is under way ends. */
function outcomeOf(call) {
  return new Promise((resolve, reject) => {
    call.onOutcome = (error) => (error ? reject(error) : resolve())
  })
}

/** Releases a lock of which only `name`, its key in Redis, is known. */
function releaseOne(manager, heldIn, name, id) {
  const key = name.slice(manager.source.prefix().length)
  const call = new Release(manager, manager.resourceOf(key), id)
  return carriedOut(call, { key, name, locker: manager.reopen(heldIn) })
}

function carriedOut(call, where) {
  return new Promise((resolve, reject) => {
    Object.assign(call, where, { resolve, reject })
    execute(call)
  })
}

module.exports = { close }
