'use strict'

/**
 * On the web, a name is any JavaScript string, but Redis keys are UTF-8, which cannot encode an
 * unpaired surrogate. Such a surrogate is written as this character and four hex digits, and the
 * character itself is doubled. Unicode guarantees never to assign it a meaning. All other names are
 * unchanged, and so match the names that `acquire` uses.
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
