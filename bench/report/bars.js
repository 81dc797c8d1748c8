'use strict'

const { format } = require('./libraries.js')
const { MARGIN, HEADER, card, text, line, round } = require('./svg.js')

const WIDTH = 880
const LABEL_WIDTH = 230
const ROW_HEIGHT = 25
const BAR_HEIGHT = 13
const PANEL_GAP = 20
/** Space for the figure next to the longest bar. */
const FIGURE_WIDTH = 70

const LEGEND = { ours: 'dist-lock 3', original: 'dist-lock 2', other: 'Other libraries' }
const LEGEND_SPACING = 130

/**
 * Draws a bar chart with one row per library and one column per panel.
 *
 * @param {{ title: string, subtitle: string }} heading
 * @param {Panel[]} panels   the first one determines the order of the rows
 *
 * @typedef {object} Panel
 * @property {string} title
 * @property {string} note   which direction is better
 * @property {string} unit   appended to each figure
 * @property {import('./libraries.js').Result[]} results
 */
function drawBars(heading, panels) {
  const all = panels.flatMap(({ results }) => results)
  const rows = [...new Map(all.map((result) => [result.contender, result])).values()]
  const width = (WIDTH - 2 * MARGIN - LABEL_WIDTH - PANEL_GAP * (panels.length - 1)) / panels.length
  const top = HEADER + 44
  const bottom = top + rows.length * ROW_HEIGHT
  const yOf = ({ contender }) =>
    top + rows.findIndex((row) => row.contender === contender) * ROW_HEIGHT

  const labels = rows.map((row) => caption(MARGIN, yOf(row), row.label, row.kind))
  const columns = panels.flatMap(({ title, note, unit, results }, index) => {
    const x = MARGIN + LABEL_WIDTH + index * (width + PANEL_GAP)
    const scale = (width - FIGURE_WIDTH) / Math.max(...results.map(({ value }) => value.high))
    return [
      text(x, HEADER + 8, title, 'head'),
      text(x, HEADER + 24, note, 'muted'),
      line(x, top - 6, x, bottom - 6, 'line'),
      ...results.flatMap((result) => drawBar(result, unit, x, yOf(result), scale)),
    ]
  })
  const content = [...labels, ...columns, ...drawLegend(bottom + 14)]
  return card({ ...heading, width: WIDTH, height: bottom + 28 + MARGIN }, content)
}

function drawBar({ kind, value }, unit, x, y, scale) {
  const length = Math.max(1.5, value.median * scale)
  const end = x + Math.max(length, value.high * scale)
  return [
    bar(x, y, length, kind),
    whisker(x + value.low * scale, x + value.high * scale, y),
    caption(end + 6, y, format(value.median) + unit, kind),
  ]
}

function drawLegend(y) {
  const swatches = Object.entries(LEGEND).flatMap(([kind, label], index) => {
    const x = MARGIN + index * LEGEND_SPACING
    return [bar(x, y, BAR_HEIGHT, kind), caption(x + BAR_HEIGHT + 6, y, label)]
  })
  const x = MARGIN + Object.keys(LEGEND).length * LEGEND_SPACING + 20
  const explanation = 'Interquartile range of the rounds; bars show the median'
  return [...swatches, whisker(x, x + 24, y), caption(x + 30, y, explanation)]
}

function bar(x, y, length, kind) {
  const size = `width="${round(length)}" height="${BAR_HEIGHT}"`
  return `<rect class="${kind}" x="${round(x)}" y="${round(y)}" ${size} rx="2"/>`
}

function whisker(from, to, y) {
  return line(from, y + BAR_HEIGHT / 2, to, y + BAR_HEIGHT / 2, 'noise')
}

/** Text on the baseline of a bar, bold for this package. */
function caption(x, y, words, kind) {
  return text(x, y + BAR_HEIGHT - 2, words, kind === 'ours' ? 'strong' : '')
}

module.exports = { drawBars }
