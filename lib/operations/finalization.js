// @ts-check
'use strict'

// Reports to Rust when the program no longer refers to a lock object, so that Rust can stop
// renewing the lock and drop its record. A FinalizationRegistry keeps its targets alive until a
// full garbage collection, which is too expensive for the usual lock that is released within
// milliseconds. So a lock is only registered if it is still unreleased a moment later.

const { setTimeout } = require('../runtime/clock.js')
const { Slots } = require('../runtime/slots.js')
const engine = require('../binding/engine.js')

/** @typedef {{ locker: { number: number }, id: string }} Handle   identifies a lock in Rust */

const REGISTRATION_DELAY = 100

/** @type {FinalizationRegistry<Handle>} */
const registry = new FinalizationRegistry(({ locker, id }) => engine.forget(locker.number, id))

/**
 * The locks that are not registered yet.
 *
 * @type {Slots<Handle & { lock: object }>}
 */
let recent = new Slots()
let isScheduled = false

/**
 * Reports the collection of `lock`, unless it is released soon.
 *
 * @param {object} lock
 * @param {Handle['locker']} locker
 * @param {string} id
 * @returns {number} the argument for `untrack`
 */
function track(lock, locker, id) {
  if (!isScheduled) setTimeout(registerRecent, REGISTRATION_DELAY).unref()
  isScheduled = true
  return recent.add({ lock, locker, id })
}

/**
 * @param {object} lock   was released, so Rust has already dropped its record
 * @param {number} slot   from `track`
 */
function untrack(lock, slot) {
  if (recent.get(slot)?.lock === lock) recent.delete(slot)
}

function registerRecent() {
  isScheduled = false
  for (const { lock, locker, id } of recent.values()) registry.register(lock, { locker, id })
  recent = new Slots()
}

module.exports = { track, untrack }
