'use strict'

// Column layout for tables.

const { columnsOf, fit } = require('./width.js')

const GAP = '  '

/** A cell up to this width always widens its column. */
const MAX_NORMAL_WIDTH = 80

/**
 * Lays out rows under a header, in columns as wide as their content. Yields one line at a time,
 * because there may be a million rows.
 *
 * @template T
 * @param {string[]} header
 * @param {T[]} items   one per row
 * @param {(item: T) => string[]} cellsOf
 * @param {(widths: number[]) => number[]} [narrow]   shrinks the columns to fit; a width of 0 hides one
 * @returns {Generator<string>}
 */
function* layOut(header, items, cellsOf, narrow) {
  const natural = measure(header, items, cellsOf)
  const widths = narrow ? narrow(natural) : natural
  const line = (cells) => {
    const visible = cells.map((cell, at) => [cell, widths[at]]).filter(([, width]) => width > 0)
    const texts = visible.map(([cell, width]) => pad(narrow ? fit(cell, width) : cell, width))
    return texts.join(GAP).trimEnd()
  }
  yield line(header)
  for (const item of items) yield line(cellsOf(item))
}

/** Computes the column widths. An unusually long cell shifts only the rest of its own row. */
function measure(header, items, cellsOf) {
  /** For each column, how many cells have each width. */
  const counts = header.map(() => [])
  for (const item of items) {
    cellsOf(item).forEach((cell, at) => {
      const width = columnsOf(cell)
      counts[at][width] = (counts[at][width] ?? 0) + 1
    })
  }
  return counts.map((count, at) => {
    let left = items.length / 2
    const median = count.findIndex((many = 0) => (left -= many) <= 0)
    const max = Math.max(MAX_NORMAL_WIDTH, 2 * median)
    return Math.max(columnsOf(header[at]), ...Object.keys(count).filter((width) => width <= max))
  })
}

function pad(text, width) {
  return text + ' '.repeat(Math.max(0, width - columnsOf(text)))
}

module.exports = { GAP, layOut }
