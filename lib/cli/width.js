'use strict'

// The display width of Unicode strings on a terminal.

const { EMOJI } = require('../format/sanitize.js')

/** A character with its combining marks and conjoining Hangul jamo. */
const CHARACTER = new RegExp(`(?:${EMOJI}|.)[\\p{Mn}\\p{Me}\\u1160-\\u11ff\\ud7b0-\\ud7fb]*`, 'gsu')

/** Emoji that consist of several characters. */
const SEQUENCE = /[\ufe0f\u200d\p{Emoji_Modifier}]/u

/** A regional indicator. A pair forms a flag that is two columns wide. */
const HALF_FLAG = /^\p{Regional_Indicator}/u

/**
 * Other double-width characters: `W` and `F` in EastAsianWidth.txt, merged across unassigned gaps.
 */
const WIDE =
  /^[\p{Emoji_Presentation}\u1100-\u115f\u2329\u232a\u2e80-\u303e\u3041-\u3247\u3250-\u4dbf\u4e00-\ua4c6\ua960-\ua97c\uac00-\ud7a3\uf900-\ufad9\ufe10-\ufe6b\uff01-\uff60\uffe0-\uffe6\u{16fe0}-\u{1b2fb}\u{1f200}-\u{1f265}\u{20000}-\u{3fffd}]/u

/** The number of terminal columns that a string occupies. */
function columnsOf(text) {
  if (/^[ -~]*$/.test(text)) return text.length
  return text.match(CHARACTER).reduce((sum, character) => sum + widthOf(character), 0)
}

function widthOf(character) {
  if (HALF_FLAG.test(character)) return 1
  return SEQUENCE.test(character) || WIDE.test(character) ? 2 : 1
}

/** Elides the middle of a string that is wider than `maxColumns`. */
function fit(text, maxColumns) {
  if (columnsOf(text) <= maxColumns) return text
  const characters = text.match(CHARACTER)
  const tail = Math.floor((maxColumns - 1) / 3)
  const begin = take(characters, maxColumns - 1 - tail)
  return `${begin.join('')}…${take(characters.reverse(), tail).reverse().join('')}`
}

/** The leading characters that fit into `columns`. */
function take(characters, columns) {
  let left = columns
  const end = characters.findIndex((character) => (left -= widthOf(character)) < 0)
  return characters.slice(0, end)
}

module.exports = { columnsOf, fit }
