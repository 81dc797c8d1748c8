'use strict'

/** Pictures are cards with their own background, so that they can be read on any page, light or dark. */
const STYLE = `
  .card { fill: #ffffff; stroke: #d5dae0 }
  text { font-size: 12px; font-family: system-ui, -apple-system, 'Segoe UI', Helvetica, Arial, sans-serif; fill: #1f2328 }
  .title { font-size: 17px; font-weight: 600 }
  .head { font-weight: 600 }
  .muted { fill: #626b75 }
  .strong { font-weight: 600 }
  .line { stroke: #d5dae0 }
  .ours { fill: #0b6bcb }
  .original { fill: #d98324 }
  .other { fill: #c4ccd4 }
  .noise { stroke: #1f2328; stroke-opacity: 0.55 }
  @media (prefers-color-scheme: dark) {
    .card { fill: #0f141a; stroke: #323a43 }
    text { fill: #e6edf3 }
    .muted { fill: #98a3af }
    .line { stroke: #323a43 }
    .ours { fill: #4da3ff }
    .original { fill: #e3a04f }
    .other { fill: #46505b }
    .noise { stroke: #e6edf3 }
  }
`

/** The margin inside a card. */
const MARGIN = 24

/** The height of the title and subtitle: the content begins below. */
const HEADER = 80

/**
 * Makes a whole picture.
 *
 * @param {{ title: string, subtitle: string, width: number, height: number }} card
 * @param {string[]} content   elements
 */
function card({ title, subtitle, width, height }, content) {
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}"` +
      ` viewBox="0 0 ${width} ${height}" role="img" aria-label="${escaped(title)}">`,
    `<style>${STYLE}</style>`,
    `<rect class="card" x="0.5" y="0.5" width="${width - 1}" height="${height - 1}" rx="10"/>`,
    text(MARGIN, 36, title, 'title'),
    text(MARGIN, 57, subtitle, 'muted'),
    ...content,
    '</svg>',
    '',
  ].join('\n')
}

function text(x, y, words, kind = '') {
  return `<text x="${round(x)}" y="${round(y)}" class="${kind}">${escaped(words)}</text>`
}

function line(x1, y1, x2, y2, kind) {
  const [a, b, c, d] = [x1, y1, x2, y2].map(round)
  return `<line x1="${a}" y1="${b}" x2="${c}" y2="${d}" class="${kind}"/>`
}

function round(number) {
  return Math.round(number * 10) / 10
}

function escaped(words) {
  return words.replace(/&/g, '&amp;').replace(/</g, '&lt;').replace(/"/g, '&quot;')
}

module.exports = { MARGIN, HEADER, card, text, line, round }
