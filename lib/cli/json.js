'use strict'

// Streaming JSON output.

const { sanitizedJson } = require('../format/sanitize.js')

/**
 * Serializes a document one array item at a time. The whole output could exceed the maximum string
 * length, and use more memory than the snapshot itself.
 *
 * @param {Record<string, unknown>} document
 * @returns {Generator<string>} the output of `JSON.stringify` with an indent of 2
 */
function* jsonLines(document) {
  let before = '{'
  for (const [name, value] of Object.entries(document)) {
    yield before
    before = `  "${name}": `
    if (Array.isArray(value) && value.length > 0) {
      yield `${before}[`
      for (const [at, item] of value.entries()) {
        const end = at < value.length - 1 ? ',' : ''
        yield sanitizedJson(item, 2).replace(/^/gm, '    ') + end
      }
      before = '  ]'
    } else before += sanitizedJson(value)
    before += ','
  }
  yield before.slice(0, -1)
  yield '}'
}

module.exports = { jsonLines }
