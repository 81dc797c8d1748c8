'use strict'

const { sanitizedJson } = require('../format/sanitize.js')

/**
 * Writes a document as JSON, an item of its lists at a time: all together may be longer than any text, and take more
 * memory than the locks.
 *
 * @param {Record<string, unknown>} document
 * @returns {Generator<string>} as `JSON.stringify` indents it by 2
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
