// @ts-check
'use strict'

// Draws the chart in docs/benchmarks.md: bar charts side by side, as SVG.

/**
 * @typedef {object} Bar
 * @property {string} label
 * @property {number} value
 * @property {number[]} [range]   its lowest and highest value; none for a cut-off value
 * @property {boolean} isCutOff   calls gave up, so the true value is at least this
 * @property {boolean} isOurs
 *
 * @typedef {{ title: string, unit: string, bars: Bar[] }} Panel
 */

const [MARGIN, CHARACTER_WIDTH, MAX_BAR_WIDTH, NUMBER_WIDTH] = [14, 7.2, 130, 62]
const [TOP, ROW_HEIGHT, BAR_HEIGHT, LEGEND_HEIGHT] = [58, 26, 18, 28]
const LEGEND =
  'Bars are medians, and lines show the range of three runs. ≥ marks waits that the timeout cut off.'

/** @param {Panel[]} panels */
function drawChart(panels) {
  const height =
    TOP + Math.max(...panels.map(({ bars }) => bars.length)) * ROW_HEIGHT + LEGEND_HEIGHT
  const elements = []
  let width = 0
  for (const panel of panels) {
    const labelWidth = Math.ceil(
      CHARACTER_WIDTH * Math.max(...panel.bars.map(({ label }) => label.length)),
    )
    const axis = width + MARGIN + labelWidth
    elements.push(...drawPanel(panel, width + MARGIN, axis))
    width = axis + MAX_BAR_WIDTH + NUMBER_WIDTH
  }
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" viewBox="0 0 ${width} ${height}" font-family="sans-serif" font-size="13" fill="#1f2328">`,
    // An opaque background keeps the text legible on a dark page.
    '<rect width="100%" height="100%" rx="6" fill="#fff"/>',
    ...elements,
    `<text x="${MARGIN}" y="${height - 12}" fill="#59636e">${LEGEND}</text>`,
    '</svg>\n',
  ].join('\n')
}

/**
 * @param {Panel} panel
 * @param {number} left
 * @param {number} axis   where the bars start
 */
function drawPanel({ title, unit, bars }, left, axis) {
  const largest = Math.max(...bars.flatMap(({ value, range = [] }) => [value, ...range]))
  const xOf = (/** @type {number} */ value) => axis + Math.ceil((MAX_BAR_WIDTH * value) / largest)
  return [
    `<text x="${left}" y="24" font-weight="bold">${title}</text>`,
    `<text x="${left}" y="43" fill="#59636e">${unit}</text>`,
    ...bars.flatMap(({ label, value, range, isCutOff, isOurs }, row) => {
      const y = TOP + row * ROW_HEIGHT
      const [low, high] = (range ?? [value, value]).map(xOf)
      const number = value.toLocaleString('en', { maximumSignificantDigits: 3 })
      return [
        `<text x="${axis - 8}" y="${y + 14}" text-anchor="end">${label}</text>`,
        `<rect x="${axis}" y="${y}" width="${xOf(value) - axis}" height="${BAR_HEIGHT}" fill="${isOurs ? '#0969da' : '#afb8c1'}"/>`,
        ...(range
          ? [`<path d="M${low} ${y + 5}v8m0-4H${high}m0-4v8" fill="none" stroke="#1f2328"/>`]
          : []),
        `<text x="${Math.max(high, xOf(value)) + 6}" y="${y + 14}">${isCutOff ? '≥ ' : ''}${number}</text>`,
      ]
    }),
  ]
}

module.exports = { drawChart }
