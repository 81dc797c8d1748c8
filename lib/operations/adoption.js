// @ts-check
'use strict'

// Validates the `adopt` option. A lock id is a secret, so no message shows the value.

const { EXCLUSIVE, STEAL } = require('../config/options.js')
const { domException } = require('../errors.js')
const { adoptLimitError } = require('./limits.js')

/** @typedef {import('../binding/submission-queue.js').AcquireOptions} AcquireOptions */

/**
 * Validates an adoption, and returns its options with `adopt`.
 *
 * @param {import('./limits.js').Prefixed} manager
 * @param {string | string[]} resource
 * @param {string} owner
 * @param {AcquireOptions} options
 * @param {unknown} id
 * @returns {AcquireOptions}
 */
function checkAdoption(manager, resource, owner, options, id) {
  if (typeof id !== 'string' || id === '') {
    const given = id === '' ? 'an empty string' : id === null ? 'null' : typeof id
    throw new TypeError(`Expected \`adopt\` to be a lock id, a non-empty string; got ${given}`)
  }
  const { lockMode } = options
  if (typeof resource !== 'string') throw conflict(options, 'a list of names')
  if (lockMode === STEAL) throw conflict(options, '`steal`')
  if (lockMode !== EXCLUSIVE) throw conflict(options, lockMode > 0 ? '`permits`' : 'shared mode')
  const tooLarge = adoptLimitError(manager, resource, owner, id)
  if (tooLarge) throw tooLarge
  return { ...options, adopt: id }
}

/**
 * The error for options that exclude each other. `request` uses that of the Web Locks API.
 *
 * @param {AcquireOptions} options
 * @param {string} other
 */
function conflict({ isScoped }, other) {
  const message = `\`adopt\` cannot be combined with ${other}`
  return isScoped ? domException(message, 'NotSupportedError') : new TypeError(message)
}

module.exports = { checkAdoption }
