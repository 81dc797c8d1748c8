// @ts-check
'use strict'

// Follows the extension of a lock object through a replaced `extendLock`. A wrapper that calls the built-in method later
// passes on only the id, and a call by id would extend a lock whose object was reported lost.

/**
 * The number of such extensions that are pending, by lock id.
 *
 * @type {Map<string, number>}
 */
const pending = new Map()

/**
 * Makes all extensions of this id count as those of its lock object.
 *
 * @param {string} id
 * @returns {() => void} ends that; only its first call has an effect
 */
function beginWrappedExtension(id) {
  pending.set(id, (pending.get(id) ?? 0) + 1)
  let hasEnded = false
  return () => {
    if (hasEnded) return
    hasEnded = true
    const left = Number(pending.get(id)) - 1
    if (left > 0) pending.set(id, left)
    else pending.delete(id)
  }
}

/** @param {string} id */
function hasWrappedExtension(id) {
  return pending.has(id)
}

module.exports = { beginWrappedExtension, hasWrappedExtension }
