'use strict'

// Makes untrusted strings, such as lock names and server replies, safe for terminals and logs.

/** Replaces each run of unsafe characters. */
const REPLACEMENT = '�'

/** The default length limit. A name may have millions of characters. */
const MAX_LENGTH = 1000

/** The fast path: printable ASCII without repeated spaces. */
const PLAIN = /^(?:[!-~]| (?! ))*$/

/**
 * Emoji are the only place for invisible characters: zero-width joiners and variation selectors.
 */
const EMOJI = [
  String.raw`\p{ExtPict}\ufe0e`,
  String.raw`\p{ExtPict}\ufe0f?\p{EMod}?(?:\u200d\p{ExtPict}\ufe0f?\p{EMod}?){0,3}`,
  String.raw`[#*\d]\ufe0f\u20e3`,
].join('|')

/** Control characters, line breaks, bidi overrides, and invisible or unassigned characters. */
const HIDDEN = String.raw`[\p{C}\p{Zl}\p{Zp}\p{DI}]`

/** Stacked combining marks, which can cover adjacent lines. */
const STACKED_MARKS = String.raw`(?<=\p{M}{4})\p{M}+`

/** Runs of spaces, which could push text into the next column or line and spoof our own output. */
const SPACE_RUN = String.raw`(?<=[\p{Zs}\u2800])[\p{Zs}\u2800]+`

const TO_REPLACE = new RegExp(`(${EMOJI})|${HIDDEN}+|^\\p{M}+|${STACKED_MARKS}|${SPACE_RUN}`, 'gu')
const TO_ESCAPE = new RegExp(`(${EMOJI})|(?!\\n)${HIDDEN}|(?<=")\\p{M}+|${STACKED_MARKS}`, 'gu')

/**
 * Makes an untrusted string safe to display: the result stays on one line, and contains no escape
 * sequences or hidden characters. The middle of a long string is elided.
 *
 * @param {unknown} text
 * @param {number} [maxLength]   the maximum number of characters to show
 */
function sanitize(text, maxLength = MAX_LENGTH) {
  const short = shorten(String(text), maxLength)
  if (PLAIN.test(short)) return short
  return short.replace(TO_REPLACE, (_, emoji) => emoji ?? REPLACEMENT)
}

function shorten(text, maxLength) {
  if (text.length <= maxLength) return text
  const tail = Math.floor(maxLength / 3)
  const begin = text.slice(0, maxLength - tail - 1).replace(/[\ud800-\udbff]$/, '')
  return `${begin}…${text.slice(text.length - tail).replace(/^[\udc00-\udfff]/, '')}`
}

/**
 * Serializes JSON that is safe to display. Unsafe characters are escaped rather than replaced as in
 * `sanitize`, so no information is lost.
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
