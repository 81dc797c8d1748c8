'use strict'

// Glob patterns for lock names.

/**
 * Compiles a pattern into a predicate: `*` matches any characters, and `?` matches one. Without a
 * pattern, every name matches.
 *
 * @param {string} [pattern]
 * @returns {(name: string) => boolean}
 */
function matches(pattern) {
  if (pattern === undefined) return () => true
  const segments = pattern
    .replace(/[\\^$.+()|[\]{}]/g, '\\$&')
    .replaceAll('?', '.')
    .split('*')
  segments[0] = `^${segments[0]}`
  segments.push(`${segments.pop()}$`)
  // A single expression with `.*` would backtrack through every way of dividing the name among the
  // stars. Taking the first match of each segment is equivalent.
  const expressions = segments.map((text) => new RegExp(text, 'gsu'))
  return (name) => {
    let at = 0
    return expressions.every((expression) => {
      expression.lastIndex = at
      const isFound = expression.test(name)
      at = expression.lastIndex
      return isFound
    })
  }
}

/** The literal prefix of a pattern. It stops at surrogates, whose encoding in Redis may differ. */
function prefixOf(pattern = '') {
  return /^[^*?\ud800-\udfff]*/.exec(pattern)[0]
}

module.exports = { matches, prefixOf }
