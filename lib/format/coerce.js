// @ts-check
'use strict'

const { describeValue } = require('./redact.js')

/**
 * A setting that is a text, or not set. Rust must not get anything else: its error would show the value.
 *
 * @param {string} name
 * @param {unknown} value
 * @returns {string | undefined}
 */
function settingString(name, value) {
  if (value === undefined || value === null) return undefined
  if (typeof value === 'string') return value
  if (typeof value === 'number' && name !== 'host' && name !== 'path') return String(value)
  throw new TypeError(`Expected \`${name}\` to be a string; got ${describeValue(value)}`)
}

/**
 * A user or a password. To clients, `false` is none, as from `isGuarded && secret`.
 *
 * @param {string} name
 * @param {unknown} value
 * @returns {string | undefined}
 */
function credentialString(name, value) {
  if (Buffer.isBuffer(value)) return String(value)
  return value === false ? undefined : settingString(name, value)
}

module.exports = { credentialString, settingString }
