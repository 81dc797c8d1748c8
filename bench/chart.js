// @ts-check
'use strict'

// Draws the README's chart: bar charts side by side, as SVG.

/**
 * @typedef {object} Panel
 * @property {string} title
 * @property {string} unit
 * @property {{ label: string, value: number, isOurs: boolean }[]} bars
 */

const [PANEL_WIDTH, LABEL_WIDTH, MAX_BAR_WIDTH] = [320, 130, 130]
const [TOP, ROW_HEIGHT, BAR_HEIGHT] = [58, 26, 18]

/** @param {Panel[]} panels */
function drawChart(panels) {
  const width = panels.length * PANEL_WIDTH
  const height = TOP + Math.max(...panels.map(({ bars }) => bars.length)) * ROW_HEIGHT + 8
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" viewBox="0 0 ${width} ${height}" font-family="sans-serif" font-size="13" fill="#1f2328">`,
    // An opaque background keeps the text legible on a dark page.
    '<rect width="100%" height="100%" rx="6" fill="#fff"/>',
    ...panels.flatMap((panel, index) => drawPanel(panel, index * PANEL_WIDTH)),
    '</svg>\n',
  ].join('\n')
}

/**
 * @param {Panel} panel
 * @param {number} left
 */
function drawPanel({ title, unit, bars }, left) {
  const largest = Math.max(...bars.map(({ value }) => value))
  const x = left + LABEL_WIDTH
  return [
    `<text x="${left + 14}" y="24" font-weight="bold">${title}</text>`,
    `<text x="${left + 14}" y="43" fill="#59636e">${unit}</text>`,
    ...bars.flatMap(({ label, value, isOurs }, row) => {
      const [y, width] = [TOP + row * ROW_HEIGHT, Math.ceil((MAX_BAR_WIDTH * value) / largest)]
      const number = value.toLocaleString('en', { maximumSignificantDigits: 3 })
      return [
        `<text x="${x - 8}" y="${y + 14}" text-anchor="end">${label}</text>`,
        `<rect x="${x}" y="${y}" width="${width}" height="${BAR_HEIGHT}" fill="${isOurs ? '#0969da' : '#afb8c1'}"/>`,
        `<text x="${x + width + 6}" y="${y + 14}">${number}</text>`,
      ]
    }),
  ]
}

module.exports = { drawChart }
