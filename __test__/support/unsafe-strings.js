'use strict'

const { Random } = require('../faults/random.js')

/** Strings that could make a name or an owner display misleadingly, or control the terminal. */
const UNSAFE_STRINGS = {
  'clearing the screen': '\x1b[2J',
  'a title': '\x1b]0;title\x07',
  'an 8-bit command': '\x9b2J',
  'an 8-bit string': '\x90q\x9c',
  'the end of a line': '\n',
  'going back to its beginning': '\rdist-lock: ',
  'going back a letter': '\b\b\b',
  'a tab': '\t',
  'the next line': '\x85',
  'a delete': '\x7f',
  'nothing at all': '\0',
  'a line separator': '\u2028',
  'a paragraph separator': '\u2029',
  'an override': '\u202egpj.exe',
  'an embedding': '\u202b\u202a\u202d\u202c',
  'an isolate': '\u2066\u2067\u2068\u2069',
  'a direction mark': '\u200e\u200f\u061c',
  'a zero-width space': '\u200b',
  'a joiner between letters': '\u200d',
  'a non-joiner': '\u200c\u2060',
  'a byte order mark': '\ufeff',
  'a soft hyphen': '\xad',
  'an invisible letter': '\u3164\u115f\uffa0',
  'a variation of nothing': '\ufe0f\u{e0101}',
  tags: '\u{e0064}\u{e0065}\u{e007f}',
  'half a character': '\ud83d',
  'the other half': '\udd12',
  'a character without meaning': '\uffff',
  'a pile of marks': 'a' + '\u0316\u0301'.repeat(50),
  'a wide gap': ' '.repeat(100),
  'a wide gap of other spaces': '\u3000\u2003\xa0',
}

// Deliberately written independently of lib/format/sanitize.js.
const FORBIDDEN = [
  // eslint-disable-next-line no-control-regex
  /[\x00-\x1f\x7f-\x9f\xad\u061c\u115f\u1160\u180e\u2028-\u202e\u2060-\u206f\u3164\ufeff\uffa0\uffff]/,
  /[\u200b\u200c\u200e\u200f]|[\u{e0000}-\u{e0fff}]|[\ud800-\udfff]|\u034f/u,
  // A joiner or variation selector that does not follow an emoji.
  /(?<![\u00a9-\u3299\u{1f000}-\u{1faff}]\ufe0f?)\u200d|(?<![#*\d\u00a9-\u3299\u{1f000}-\u{1faff}])[\ufe00-\ufe0f]/u,
  /\p{M}{6}/u,
]

/** Whether a string is displayed faithfully on one line. */
function isSafe(text) {
  return isSafeInJson(text) && !/\s\s/.test(text)
}

/** Like `isSafe`, but allows runs of spaces, which are harmless in JSON. */
function isSafeInJson(text) {
  return !FORBIDDEN.some((expression) => expression.test(text))
}

const LETTERS = [
  'a',
  'Z',
  '7',
  ':',
  '/',
  '"',
  '\\',
  ' ',
  'é',
  'e\u0301',
  '漢字',
  'ש',
  '🔒',
  '👩‍💻',
  '❤️',
  '1️⃣',
]

/** Random strings of ordinary and unsafe characters, deterministic for a seed. */
function randomStrings(count, seed = 1) {
  const random = new Random(seed)
  const parts = [...LETTERS, ...Object.values(UNSAFE_STRINGS)]
  const text = () => {
    return Array.from({ length: random.between(1, 9) }, () => random.oneOf(parts)).join('')
  }
  return Array.from({ length: count }, text)
}

module.exports = { UNSAFE_STRINGS, isSafeInJson, isSafe, randomStrings }
