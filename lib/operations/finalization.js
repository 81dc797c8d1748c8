// @ts-check
'use strict'

// Reports to Rust when the program no longer refers to a lock object, so that Rust can stop
// renewing the lock and drop its record. A FinalizationRegistry keeps its targets alive until a
// full garbage collection, which is too expensive for the usual lock that is released within
// milliseconds. So a lock is only registered if it is still unreleased a moment later.

const { setTimeout } = require('../runtime/clock.js')
const engine = require('../binding/engine.js')

/** @typedef {{ locker: { number: number }, id: string }} Handle   identifies a lock in Rust */

const REGISTRATION_DELAY = 100

/** @type {FinalizationRegistry<Handle>} */
const registry = new FinalizationRegistry(({ locker, id }) => engine.forget(locker.number, id))

/**
 * The locks that are not registered yet.
 *
 * @type {Map<object, Handle>}
 */
const recent = new Map()
let isScheduled = false

/**
 * Reports the collection of `lock`, unless it is released soon.
 *
 * @param {object} lock
 * @param {Handle} handle   must not refer to `lock`
 */
function track(lock, handle) {
  recent.set(lock, handle)
  if (isScheduled) return
  isScheduled = true
  setTimeout(registerRecent, REGISTRATION_DELAY).unref()
}

/** @param {object} lock   was released, so Rust has already dropped its record */
function untrack(lock) {
  recent.delete(lock)
}

function registerRecent() {
  isScheduled = false
  for (const [lock, handle] of recent) registry.register(lock, handle)
  recent.clear()
}

module.exports = { track, untrack }
