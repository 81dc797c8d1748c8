'use strict'

/** What stands for everything that is not shown. */
const REPLACEMENT = '�'

/** The most characters of a text that are shown; a name may have millions. */
const MOST = 1000

/** Most texts, which need no closer look. */
const PLAIN = /^(?:[!-~]| (?! ))*$/

/** Only in emoji do invisible characters belong: they join two, or choose how one looks. */
const EMOJI = [
  String.raw`\p{ExtPict}\ufe0e`,
  String.raw`\p{ExtPict}\ufe0f?\p{EMod}?(?:\u200d\p{ExtPict}\ufe0f?\p{EMod}?){0,3}`,
  String.raw`[#*\d]\ufe0f\u20e3`,
].join('|')

/** Commands to the terminal, ends of lines, and what turns the direction of text, is invisible or has no meaning. */
const HIDDEN = String.raw`[\p{C}\p{Zl}\p{Zp}\p{DI}]`

/** Marks that pile up on a letter, and cover the lines around it. */
const PILE = String.raw`(?<=\p{M}{4})\p{M}+`

/** Many spaces, which would move what follows to where it seems to be ours: the next column, or the next line. */
const GAP = String.raw`(?<=[\p{Zs}\u2800])[\p{Zs}\u2800]+`

const TO_REPLACE = new RegExp(`(${EMOJI})|${HIDDEN}+|^\\p{M}+|${PILE}|${GAP}`, 'gu')
const TO_ESCAPE = new RegExp(`(${EMOJI})|(?!\\n)${HIDDEN}|(?<=")\\p{M}+|${PILE}`, 'gu')

/**
 * Makes a text that somebody else chose safe to show, on a terminal or in a log: it stays on its line, commands
 * nothing, and hides nothing of what it says. Of a long one, the middle is left out.
 *
 * @param {unknown} text
 * @param {number} [most]   how many characters of it may be shown
 */
function sanitize(text, most = MOST) {
  const short = shorten(String(text), most)
  if (PLAIN.test(short)) return short
  return short.replace(TO_REPLACE, (_, emoji) => emoji ?? REPLACEMENT)
}

function shorten(text, most) {
  if (text.length <= most) return text
  const tail = Math.floor(most / 3)
  const begin = text.slice(0, most - tail - 1).replace(/[\ud800-\udbff]$/, '')
  return `${begin}…${text.slice(text.length - tail).replace(/^[\udc00-\udfff]/, '')}`
}

/**
 * JSON that is safe to show, too: what `printable` would replace is escaped, so that nothing is lost.
 *
 * @param {unknown} value
 * @param {number} [indent]
 */
function sanitizedJson(value, indent) {
  const escape = (text) =>
    Array.from({ length: text.length }, (_, at) => {
      return `\\u${text.charCodeAt(at).toString(16).padStart(4, '0')}`
    }).join('')
  const json = JSON.stringify(value, null, indent)
  if (/^[\n -~]*$/.test(json)) return json
  return json.replace(TO_ESCAPE, (found, emoji) => emoji ?? escape(found))
}

module.exports = { EMOJI, sanitize, sanitizedJson }
