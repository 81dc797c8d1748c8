'use strict'

const { EMOJI } = require('../format/sanitize.js')

/** A character with the marks and the parts of a Korean syllable that join it. */
const CHARACTER = new RegExp(`(?:${EMOJI}|.)[\\p{Mn}\\p{Me}\\u1160-\\u11ff\\ud7b0-\\ud7fb]*`, 'gsu')

/** Emoji that consist of several characters. */
const SEQUENCE = /[\ufe0f\u200d\p{Emoji_Modifier}]/u

/** Half a flag: two of them take two columns. */
const HALF = /^\p{Regional_Indicator}/u

/** What else takes two columns: `W` and `F` in Unicode's EastAsianWidth.txt, without gaps where nothing is assigned. */
const WIDE =
  /^[\p{Emoji_Presentation}\u1100-\u115f\u2329\u232a\u2e80-\u303e\u3041-\u3247\u3250-\u4dbf\u4e00-\ua4c6\ua960-\ua97c\uac00-\ud7a3\uf900-\ufad9\ufe10-\ufe6b\uff01-\uff60\uffe0-\uffe6\u{16fe0}-\u{1b2fb}\u{1f200}-\u{1f265}\u{20000}-\u{3fffd}]/u

/** How many columns a text takes on a terminal. */
function columnsOf(text) {
  if (/^[ -~]*$/.test(text)) return text.length
  return text.match(CHARACTER).reduce((sum, character) => sum + widthOf(character), 0)
}

function widthOf(character) {
  if (HALF.test(character)) return 1
  return SEQUENCE.test(character) || WIDE.test(character) ? 2 : 1
}

/** Leaves out the middle of a text if it takes more than `most` columns. */
function fit(text, most) {
  if (columnsOf(text) <= most) return text
  const characters = text.match(CHARACTER)
  const tail = Math.floor((most - 1) / 3)
  const begin = take(characters, most - 1 - tail)
  return `${begin.join('')}…${take(characters.reverse(), tail).reverse().join('')}`
}

/** The first characters that fit into so many columns. */
function take(characters, columns) {
  let left = columns
  const end = characters.findIndex((character) => (left -= widthOf(character)) < 0)
  return characters.slice(0, end)
}

module.exports = { columnsOf, fit }
