'use strict'

const { sanitize } = require('../format/sanitize.js')
const { formatDuration } = require('./duration.js')
const { GAP, layOut } = require('./layout.js')

const HEAD = ['RESOURCE', 'MODE', 'OWNER', 'TOKEN', 'ENDS IN', 'WAITING']
const [RESOURCE, MODE, OWNER, TOKEN, ENDS_IN, WAITING] = HEAD.keys()

/**
 * Locks as a table: a line for each holder, and for each queue whose lock is free at the moment.
 *
 * @param {import('./snapshot.js').Snapshot} snapshot
 * @param {{ rows: number, columns: number }} [room]   the lines besides the head, and how long they may be
 * @returns {{ lines: Iterable<string>, more: number }} `more`: how many lines there is no room for
 */
function lockTable({ held, pending, mode }, room) {
  const waiting = waitersOf(pending)
  const free = new Set(waiting.keys())
  for (const { name } of held) free.delete(name)
  const all = [...held, ...Array.from(free, (name) => ({ name }))]
  all.sort(({ name: a }, { name: b }) => (a < b ? -1 : a > b ? 1 : 0))

  const nobody = mode === 'classic' ? '–' : 0
  const cellsOf = (lock) => {
    const count = String(waiting.get(lock.name) ?? nobody)
    if (lock.mode === undefined) return [formatName(lock.name), '–', '–', '–', '–', count]
    const token = String(lock.fencingToken ?? '–')
    return [
      formatName(lock.name),
      modeOf(lock),
      formatName(lock.owner),
      token,
      formatRemaining(lock),
      count,
    ]
  }
  if (!room) return { lines: layOut(HEAD, all, cellsOf), more: 0 }
  const first = all.slice(0, room.rows)
  const lines = layOut(HEAD, first, cellsOf, (widths) => narrow(widths, room.columns))
  return { lines, more: all.length - first.length }
}

/** The number of waiters for each resource. */
function waitersOf(pending) {
  const counts = new Map()
  for (const { name } of pending) counts.set(name, (counts.get(name) ?? 0) + 1)
  return counts
}

/** How narrow the columns of texts may become before others are left out. */
const LEAST = { [RESOURCE]: 30, [OWNER]: 12 }

/** Leaves out what matters least to people who watch, and then shortens owners and names. */
function narrow(natural, columns) {
  const widths = [...natural]
  const least = widths.map((width, at) => Math.min(width, LEAST[at] ?? width))
  const excess = (widths) => {
    const there = widths.filter((width) => width > 0)
    return there.reduce((sum, width) => sum + width + GAP.length, -GAP.length) - columns
  }
  for (const at of [TOKEN, MODE, ENDS_IN, WAITING, OWNER]) {
    if (excess(least) > 0) widths[at] = least[at] = 0
  }
  for (const at of [OWNER, RESOURCE]) {
    if (excess(widths) > 0) widths[at] = Math.max(least[at], widths[at] - excess(widths))
  }
  if (excess(widths) > 0) widths[RESOURCE] = columns
  return widths
}

/** `exclusive`, `shared`, or how many may hold it. */
function modeOf({ mode, permits }) {
  return permits === undefined ? mode : `${permits} permits`
}

/** How long a lock lives unless it is renewed. */
function formatRemaining({ remaining }) {
  if (remaining === null) return '–'
  return remaining === undefined ? 'never' : formatDuration(remaining)
}

/** The most characters of a name that a table has room for. */
const MOST = 200

/** A name or an owner, safe to show. A space at its end would make it look like another one. */
function formatName(text) {
  return sanitize(text ?? '', MOST).replace(/^\s|\s$/g, '�') || '–'
}

module.exports = { formatRemaining, lockTable, modeOf, formatName, waitersOf }
