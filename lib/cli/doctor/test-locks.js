// @ts-check
'use strict'

// The names of the test locks of `dist-lock doctor`, and one such lock on each Cluster primary.
//
// Every hash slot that grants a lock keeps a fencing counter. So each primary is always tested in
// the same slot, and repeated runs leave no further keys.

const { randomUUID } = require('node:crypto')
const { keySlot } = require('../../binding/native.js')
const { LockError } = require('../../errors.js')

/**
 * @typedef {import('../../api/manager.js').Manager} Manager
 *
 * @typedef {object} TestLock   the result of one acquire and its release
 * @property {number} slot
 * @property {number} time   in milliseconds
 * @property {LockError} [error]
 */

const SLOTS = 16384

const LOCK_OPTIONS = Object.freeze({ owner: 'dist-lock doctor', ttl: 10000 })

/** A unique name. */
const anyName = () => `dist-lock:doctor:${randomUUID()}`

/**
 * Finds a unique name in each of `slots`. It tries suffixes, because a brace in the prefix could
 * disable a hash tag in the name.
 *
 * @param {Manager} manager
 * @param {number[]} slots   some of `usableSlots`
 * @returns {string[]}
 */
function namesIn(manager, slots) {
  const missing = new Map(slots.map((slot, index) => [slot, index]))
  const [base, names] = [anyName(), slots.map(() => '')]
  for (let suffix = 0; missing.size > 0; suffix++) {
    const name = `${base}-${suffix}`
    const slot = keySlot(manager.keyOf(name))
    const index = missing.get(slot)
    if (index !== undefined) names[index] = name
    missing.delete(slot)
  }
  return names
}

/**
 * The slots in which locks can be: all, or only one if the prefix has a hash tag.
 *
 * @param {Manager} manager
 * @returns {Set<number>}
 */
function usableSlots(manager) {
  const prefix = manager.keyOf('')
  return new Set(/^[^{]*\{[^}]+\}/.test(prefix) ? [keySlot(prefix)] : Array(SLOTS).keys())
}

/**
 * Counts the usable slots that none of `primaries` owns.
 *
 * @param {Manager} manager
 * @param {{ slots: number[] }[]} primaries
 */
function countUnassignedSlots(manager, primaries) {
  const unassigned = usableSlots(manager)
  for (const { slots } of primaries) for (const slot of slots) unassigned.delete(slot)
  return unassigned.size
}

/**
 * Sets `testLock` on each of `primaries` that has a usable slot.
 *
 * @param {Manager} manager
 * @param {{ slots: number[], testLock?: TestLock }[]} primaries
 */
async function lockOnEach(manager, primaries) {
  const usable = usableSlots(manager)
  const targets = primaries.flatMap((primary) => {
    // The last one, because redis-cli migrates a node's lowest slots first.
    const slot = primary.slots.filter((slot) => usable.has(slot)).at(-1)
    return slot === undefined ? [] : [{ primary, slot }]
  })
  const slots = targets.map(({ slot }) => slot)
  const names = namesIn(manager, slots)
  const started = performance.now()
  await Promise.all(
    targets.map(async ({ primary, slot }, index) => {
      const error = await tryLock(manager, names[index])
      primary.testLock = { slot, time: performance.now() - started, error }
    }),
  )
}

/**
 * @param {Manager} manager
 * @param {string} name
 * @returns {Promise<LockError | undefined>}
 */
async function tryLock({ locks }, name) {
  try {
    const lock = await locks.acquire(name, LOCK_OPTIONS)
    await lock.release()
  } catch (error) {
    if (!(error instanceof LockError)) throw error
    return error
  }
}

module.exports = { LOCK_OPTIONS, anyName, countUnassignedSlots, lockOnEach, namesIn }
