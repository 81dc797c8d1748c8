'use strict'

/**
 * On the web, a name is any JavaScript string, but keys in Redis are UTF-8, which cannot contain half of a
 * surrogate pair. So such a half is written as this character and four hexadecimal digits, and the character
 * itself is doubled. Unicode promises never to give it a meaning. All other names are the same in the key, and the same
 * as those of `acquire`.
 */
const ESCAPE = '\u{10fffd}'

const TO_ESCAPE =
  /[\ud800-\udbff](?![\udc00-\udfff])|(?<![\ud800-\udbff])[\udc00-\udfff]|\udbff\udffd/g
const ESCAPED = /\udbff\udffd(?:\udbff\udffd|[0-9a-f]{4})/g

/** The name as written in Redis; most stay the same. */
function encode(name) {
  return name.replace(TO_ESCAPE, (found) =>
    found === ESCAPE ? ESCAPE + ESCAPE : ESCAPE + found.charCodeAt(0).toString(16),
  )
}

/** The original name. */
function decode(text) {
  return text.replace(ESCAPED, (found) =>
    found === ESCAPE + ESCAPE
      ? ESCAPE
      : String.fromCharCode(Number.parseInt(found.slice(ESCAPE.length), 16)),
  )
}

module.exports = { encode, decode }
