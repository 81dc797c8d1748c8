'use strict'

const { inspect } = require('node:util')
const { sanitize } = require('./sanitize.js')

/** A URL without a colon before the password makes a user of it. */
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

/** Too short for a password, or a number with or without a unit that is. */
const SHORT = /^(.{0,3}|\s*[-+]?\d{0,5}(\.\d{0,3})?\s?(ms|sec|min|[smhd%])?\s*)$/s

/** What the environment and conversions to text give where something else was meant. */
const WORDS = /^(true|false|yes|no|on|off|none|null|undefined|NaN|-?Infinity|\[object \w+\])$/i

/**
 * Describes anything that a user passed, for a message. Whatever it is meant to be, it may be a password in the wrong
 * place, so a text is quoted only if it cannot be one.
 *
 * @param {unknown} value
 * @returns {string}   to follow "got": `70000`, `'5x'`, `an object`
 */
function describeValue(value) {
  if (Array.isArray(value)) return 'an array'
  if (typeof value === 'object' && value !== null) return 'an object'
  if (typeof value === 'function') return 'a function'
  if (typeof value === 'symbol') return 'a symbol'
  if (typeof value !== 'string' || SHORT.test(value) || WORDS.test(value)) {
    return sanitize(inspect(value))
  }
  return 'a string (not shown: it may be a secret)'
}

/** In place of a name. */
const REDACTED = '(not shown)'

/**
 * Quotes the name of a property or parameter that nobody knows. As a rule it is code, but a URL that is taken apart
 * wrongly makes names from a password.
 *
 * @param {string | symbol} name
 */
function describeName(name) {
  return /^[a-z_$-]{1,40}$/i.test(String(name)) ? `\`${name}\`` : REDACTED
}

module.exports = { Redacted, REDACTED, describeValue, describeName }
