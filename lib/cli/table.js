'use strict'

// The lock table of `ls` and `watch`, and the formatting of its cells.

const { sanitize } = require('../format/sanitize.js')
const { formatDuration } = require('./duration.js')
const { GAP, layOut } = require('./layout.js')

const HEADER = ['RESOURCE', 'MODE', 'OWNER', 'TOKEN', 'ENDS IN', 'WAITING', 'AGE']
const [RESOURCE, MODE, OWNER, TOKEN, ENDS_IN, WAITING, AGE] = HEADER.keys()

/**
 * Builds the table: one row per holder, and one per queue whose lock currently has no holder.
 *
 * @param {import('./snapshot.js').Snapshot} snapshot
 * @param {{ rows: number, columns: number }} [room]   the space available, excluding the header
 * @returns {{ lines: Iterable<string>, more: number }} `more`: the number of rows that did not fit
 */
function lockTable({ held, pending, mode }, room) {
  const waiting = waitersOf(pending)
  const free = new Set(waiting.keys())
  for (const { name } of held) free.delete(name)
  const all = [...held, ...Array.from(free, (name) => ({ name }))]
  all.sort(({ name: a }, { name: b }) => (a < b ? -1 : a > b ? 1 : 0))

  const noWaiters = mode === 'classic' ? '–' : 0
  const cellsOf = (lock) => {
    const count = String(waiting.get(lock.name) ?? noWaiters)
    if (lock.mode === undefined) return [formatName(lock.name), '–', '–', '–', '–', count, '–']
    const token = String(lock.fencingToken ?? '–')
    return [
      formatName(lock.name),
      modeOf(lock),
      formatOwner(lock),
      token,
      formatRemaining(lock),
      count,
      formatAge(lock),
    ]
  }
  if (!room) return { lines: layOut(HEADER, all, cellsOf), more: 0 }
  const first = all.slice(0, room.rows)
  const lines = layOut(HEADER, first, cellsOf, (widths) => narrow(widths, room.columns))
  return { lines, more: all.length - first.length }
}

/** The number of waiters for each resource. */
function waitersOf(pending) {
  const counts = new Map()
  for (const { name } of pending) counts.set(name, (counts.get(name) ?? 0) + 1)
  return counts
}

/** The widths to which the text columns may shrink before other columns are hidden. */
const MIN_WIDTHS = { [RESOURCE]: 30, [OWNER]: 12 }

/**
 * Fits the table to the terminal: hides the least important columns, then shortens the text ones.
 */
function narrow(natural, columns) {
  const widths = [...natural]
  const minWidths = widths.map((width, at) => Math.min(width, MIN_WIDTHS[at] ?? width))
  const excess = (widths) => {
    const visible = widths.filter((width) => width > 0)
    return visible.reduce((sum, width) => sum + width + GAP.length, -GAP.length) - columns
  }
  for (const at of [TOKEN, MODE, ENDS_IN, AGE, WAITING, OWNER]) {
    if (excess(minWidths) > 0) widths[at] = minWidths[at] = 0
  }
  for (const at of [OWNER, RESOURCE]) {
    if (excess(widths) > 0) widths[at] = Math.max(minWidths[at], widths[at] - excess(widths))
  }
  if (excess(widths) > 0) widths[RESOURCE] = columns
  return widths
}

/** `exclusive`, `shared`, or the number of semaphore permits. */
function modeOf({ mode, permits }) {
  return permits === undefined ? mode : `${permits} permits`
}

/** The time until a lock expires unless it is renewed. */
function formatRemaining({ remaining }) {
  if (remaining === null) return '–'
  return remaining === undefined ? 'never' : formatDuration(remaining)
}

/** How long a holder has held its lock, or a waiter has waited. */
function formatAge({ age }) {
  return age === undefined ? '–' : formatDuration(age)
}

/** The maximum number of characters of a name in a table. */
const MAX_NAME_LENGTH = 200

/**
 * Sanitizes a name or owner. Leading or trailing whitespace is marked, so that names look distinct.
 */
function formatName(text) {
  return sanitize(text ?? '', MAX_NAME_LENGTH).replace(/^\s|\s$/g, '�') || '–'
}

/** The owner of a holder or waiter, or else its `host:pid` if that is known. */
function formatOwner(entry) {
  return entry.owner ? formatName(entry.owner) : formatProcess(entry)
}

/** The `host:pid` of a holder or waiter. */
function formatProcess({ host, pid }) {
  return formatName(host && `${host}:${pid}`)
}

module.exports = {
  formatAge,
  formatName,
  formatOwner,
  formatProcess,
  formatRemaining,
  lockTable,
  modeOf,
  waitersOf,
}
