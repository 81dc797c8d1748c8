'use strict'

// Snapshots of holders and waiters, for `ls`, `show` and `watch`.

const { query, queryOne } = require('../web-locks/query.js')
const { matches, prefixOf } = require('./pattern.js')

/**
 * Returns the holders and waiters of the resources that match a pattern.
 *
 * @typedef {{ held: any[], pending: any[], mode?: 'queue' | 'classic' }} Snapshot   as from `locks.query()`, but
 *   `remaining` is `null` if unknown; in `classic` (polling) mode, waiters are unknown
 * @param {import('../api/manager.js').Manager} manager
 * @param {string} [pattern]
 * @returns {Promise<Snapshot>}
 */
async function snapshot(manager, pattern) {
  const { held, pending } = await query(manager, prefixOf(pattern))
  const isMatch = matches(pattern)
  const hasMatchingName = ({ name }) => isMatch(name)
  return markUnknown(manager, {
    held: held.filter(hasMatchingName),
    pending: pending.filter(hasMatchingName),
  })
}

/** Returns the holders and waiters of one resource, without scanning the database. */
async function snapshotOne(manager, name) {
  return markUnknown(manager, await queryOne(manager, name))
}

/**
 * Adds the mode, and marks unknown expiries as `null`. In polling mode, the user may lack the ACL
 * permission to read a lock's TTL. Such a lock must not appear to have no expiry, or an operator
 * might revoke it.
 */
async function markUnknown({ locks }, snapshot) {
  // `info()` fails on a replica.
  const { mode } = await locks.info().catch(() => ({}))
  if (mode !== 'queue') for (const lock of snapshot.held) lock.remaining ??= null
  return mode ? { ...snapshot, mode } : snapshot
}

module.exports = { snapshot, snapshotOne }
