// @ts-check
'use strict'

// Checks a client identity with the addon, which accepts fewer keys and certificates than Node.
//
// The addon's own errors name `cert` or `key` even if both came from `pfx`, and report a damaged
// key as one of an unsupported type. So they are reworded here.

const { connectionOptions } = require('../options.js')

const REFUSAL = /^the TLS option `(?:cert|key)` cannot be used: /

/**
 * Throws a `TypeError` if the addon cannot use this certificate and key.
 *
 * @param {{ cert: string, key: string }} identity   in PEM
 * @param {{ cert: string, key: string }} names   the option that each of them came from
 */
function checkWithAddon(identity, names) {
  const message = addonError(identity)
  if (!REFUSAL.test(message)) return
  const [unsupported] = message.match(/type is not supported.*/) ?? []
  throw new TypeError(
    unsupported
      ? `The TLS option \`${names.key}\` cannot be used: the key is damaged, or its ${unsupported}`
      : `The TLS option \`${names.cert}\` cannot be used: the certificate is damaged, or its encoding is not supported`,
  )
}

/**
 * The addon reads an identity only when it opens a locker. It checks the TLS versions afterwards, so
 * an empty version range makes it fail without opening one.
 *
 * @param {{ cert: string, key: string }} identity
 */
function addonError(identity) {
  const { open } = require('../../binding/engine.js')
  const tls = { ...identity, minVersion: 'TLSv1.3', maxVersion: 'TLSv1.2' }
  const settings = /** @type {any} */ ({ host: 'localhost', port: 6379, tls })
  try {
    open(settings, /** @type {Record<string, number>} */ (connectionOptions({})))
    return ''
  } catch (error) {
    return /** @type {Error} */ (error).message
  }
}

module.exports = { checkWithAddon }
