// @ts-check
'use strict'

const { describeValue } = require('./redact.js')

/**
 * Converts a setting to a string, or to `undefined` if it is unset. Other types are rejected here,
 * because the addon's conversion error would show the value.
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
 * Converts a user name or a password. As in Redis clients, `false` means unset, which allows
 * `usesAuth && secret`.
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
