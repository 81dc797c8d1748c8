'use strict'

// Reads environment variables, tolerating the quotes and whitespace that env files leave in them.

/**
 * Returns a variable without surrounding whitespace and quotes. An empty variable counts as unset.
 *
 * @param {string} name
 * @returns {string | undefined}
 */
function variable(name) {
  return trimAndUnquote(process.env[name] ?? '') || undefined
}

/**
 * Reads a password variable. Whitespace and quotes may be part of a password, so only trailing line
 * breaks are removed. A value that is empty apart from whitespace and quotes counts as unset.
 */
function secretVariable(name) {
  return variable(name) && process.env[name].replace(/[\r\n]+$/, '')
}

/** Removes surrounding whitespace and one pair of quotes. */
function trimAndUnquote(text) {
  const trimmed = text.trim()
  const [, , quoted] = /^(["'])(.*)\1$/s.exec(trimmed) ?? []
  return quoted ?? trimmed
}

module.exports = { trimAndUnquote, secretVariable, variable }
