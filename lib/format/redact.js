'use strict'

// Keeps secrets out of logs and error messages.

const { inspect } = require('node:util')
const { sanitize } = require('./sanitize.js')

/** Includes `username`, because a URL without a colon before the password parses it as the user. */
const SECRETS = ['username', 'password', 'key']

/** A frozen object whose secrets stay out of console.log, error messages and JSON. */
class Redacted {
  constructor(properties) {
    Object.assign(this, properties)
    Object.freeze(this)
  }

  toJSON() {
    const open = { ...this }
    for (const name of SECRETS) if (name in open) open[name] = '[hidden]'
    return open
  }

  [inspect.custom]() {
    return this.toJSON()
  }
}

/** Strings up to this length are too short to be a password. */
const MAX_SHORT_LENGTH = 3

/** Short numbers with an optional unit. */
const NUMBER = /^[-+]?\d{0,5}(\.\d{0,3})?\s?(ms|sec|min|[smhd%])?$/

/** Typical results of a misconfigured variable or an accidental string conversion. */
const WORDS = /^(true|false|yes|no|on|off|none|null|undefined|NaN|-?Infinity|\[object \w+\])$/i

/**
 * Describes a user-supplied value for an error message. Any string could be a misplaced password,
 * so it is quoted only if it cannot be one.
 *
 * @param {unknown} value
 * @returns {string}   to follow "got": `70000`, `'5x'`, `an object`
 */
function describeValue(value) {
  if (Array.isArray(value)) return 'an array'
  if (typeof value === 'object' && value !== null) return 'an object'
  if (typeof value === 'function') return 'a function'
  if (typeof value === 'symbol') return 'a symbol'
  if (typeof value === 'string' && mayBeSecret(value)) {
    return 'a string (not shown: it may be a secret)'
  }
  return sanitize(inspect(value))
}

/** @param {string} text */
function mayBeSecret(text) {
  return text.length > MAX_SHORT_LENGTH && !NUMBER.test(text.trim()) && !WORDS.test(text)
}

/** The placeholder for a name that is not shown. */
const REDACTED = '(not shown)'

/**
 * Quotes an unknown property or parameter name. Names usually come from source code, but a
 * misparsed URL can turn parts of a password into names, so unusual ones are redacted.
 *
 * @param {string | symbol} name
 */
function describeName(name) {
  return /^[a-z_$-]{1,40}$/i.test(String(name)) ? `\`${name}\`` : REDACTED
}

module.exports = { Redacted, REDACTED, describeValue, describeName }
