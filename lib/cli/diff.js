'use strict'

// Turns consecutive snapshots into the events of `dist-lock watch`.

const { waitersOf } = require('./table.js')

/**
 * Returns the changes between two snapshots.
 *
 * @typedef {{ held: any[], pending: any[] }} Snapshot   from `locks.query()`
 * @param {Snapshot} before
 * @param {Snapshot} after
 * @returns {{ event: 'held' | 'freed' | 'waiting', name: string }[]}
 */
function diffSnapshots(before, after) {
  const [had, has] = [byLease(before.held), byLease(after.held)]
  const freed = [...had].filter(([lease]) => !has.has(lease)).map(([, lock]) => lock)
  const held = [...has].filter(([lease]) => !had.has(lease)).map(([, lock]) => lock)
  return [
    ...freed.map(({ name, owner, fencingToken, host, pid }) => ({
      event: 'freed',
      name,
      owner,
      fencingToken,
      ...(host && { host, pid }),
    })),
    ...held.map(({ name, owner, mode, fencingToken, remaining, age, host, pid }) => ({
      ...{ event: 'held', name, owner, mode },
      ...{ fencingToken, remaining, age },
      ...(host && { host, pid }),
    })),
    ...queueChanges(waitersOf(before.pending), waitersOf(after.pending)),
  ]
}

/** Indexes held locks by the fields that identify a lease. */
function byLease(held) {
  return new Map(
    held.map((lock) => {
      const { name, clientId, owner, fencingToken } = lock
      return [JSON.stringify([name, clientId, owner, fencingToken]), lock]
    }),
  )
}

function queueChanges(before, after) {
  const names = new Set([...before.keys(), ...after.keys()])
  const changed = [...names].filter((name) => before.get(name) !== after.get(name))
  return changed.map((name) => ({ event: 'waiting', name, waiting: after.get(name) ?? 0 }))
}

module.exports = { diffSnapshots }
