'use strict'

/**
 * The value of an environment variable as it was meant: without the blanks, line ends and quotes that a file of
 * variables has left around it. An empty one is not set.
 *
 * @param {string} name
 * @returns {string | undefined}
 */
function variable(name) {
  return trimAndUnquote(process.env[name] ?? '') || undefined
}

/**
 * The same for a password, to which blanks and quotes may belong, if there is anything in them; but not the end of the
 * line that it was read from.
 */
function secretVariable(name) {
  return variable(name) && process.env[name].replace(/[\r\n]+$/, '')
}

/** A text without the blanks, line ends and quotes around it. */
function trimAndUnquote(text) {
  const trimmed = text.trim()
  const [, , quoted] = /^(["'])(.*)\1$/s.exec(trimmed) ?? []
  return quoted ?? trimmed
}

module.exports = { trimAndUnquote, secretVariable, variable }
