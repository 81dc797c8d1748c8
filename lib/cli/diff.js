'use strict'

const { waitersOf } = require('./table.js')

/**
 * What changed between two looks at the locks.
 *
 * @typedef {{ held: any[], pending: any[] }} Snapshot   from `locks.query()`
 * @param {Snapshot} before
 * @param {Snapshot} after
 * @returns {{ event: 'held' | 'freed' | 'waiting', name: string }[]}
 */
function diffSnapshots(before, after) {
  const [had, has] = [byHold(before.held), byHold(after.held)]
  const freed = [...had].filter(([hold]) => !has.has(hold)).map(([, lock]) => lock)
  const held = [...has].filter(([hold]) => !had.has(hold)).map(([, lock]) => lock)
  return [
    ...freed.map(({ name, owner, fencingToken }) => ({
      event: 'freed',
      name,
      owner,
      fencingToken,
    })),
    ...held.map(({ name, owner, mode, fencingToken, remaining }) => ({
      ...{ event: 'held', name, owner, mode },
      ...{ fencingToken, remaining },
    })),
    ...queues(waitersOf(before.pending), waitersOf(after.pending)),
  ]
}

/** Locks by what identifies a hold. */
function byHold(held) {
  return new Map(
    held.map((lock) => {
      const { name, clientId, owner, fencingToken } = lock
      return [JSON.stringify([name, clientId, owner, fencingToken]), lock]
    }),
  )
}

function queues(before, after) {
  const names = new Set([...before.keys(), ...after.keys()])
  const changed = [...names].filter((name) => before.get(name) !== after.get(name))
  return changed.map((name) => ({ event: 'waiting', name, waiting: after.get(name) ?? 0 }))
}

module.exports = { diffSnapshots }
