'use strict'

const { query, queryOne } = require('../web-locks/query.js')
const { matches, prefixOf } = require('./pattern.js')

/**
 * Who holds and who waits for the resources that match.
 *
 * @typedef {{ held: any[], pending: any[], mode?: 'queue' | 'classic' }} Snapshot   as `locks.query()` has it, but
 *   `remaining` is `null` if it is not known; with `classic`, nobody knows who waits
 * @param {import('../api/manager.js').Manager} manager
 * @param {string} [pattern]
 * @returns {Promise<Snapshot>}
 */
async function snapshot(manager, pattern) {
  const { held, pending } = await query(manager, prefixOf(pattern))
  const isMeant = matches(pattern)
  const meant = ({ name }) => isMeant(name)
  return known(manager, { held: held.filter(meant), pending: pending.filter(meant) })
}

/** The same for one resource, without looking through the database. */
async function snapshotOne(manager, name) {
  return known(manager, await queryOne(manager, name))
}

/**
 * Says what is not known. Where there is no queue, Redis need not tell when a lock ends, since its user may lack the
 * right. Such a lock must not pass for one that never ends, which somebody would take away from its holder.
 */
async function known({ locks }, snapshot) {
  // A replica does not say.
  const { mode } = await locks.info().catch(() => ({}))
  if (mode !== 'queue') for (const lock of snapshot.held) lock.remaining ??= null
  return mode ? { ...snapshot, mode } : snapshot
}

module.exports = { snapshot, snapshotOne }
