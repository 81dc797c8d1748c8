'use strict'

// Translates the options of Node's `tls.connect` into settings for the native addon.

const tls = require('node:tls')
const { Redacted, describeValue } = require('../format/redact.js')
const { shallowEqual } = require('./objects.js')
const { parseCa, defaultCa } = require('./tls/ca.js')
const { clientIdentity } = require('./tls/client-identity.js')
const { verifyServerIdentity } = require('./tls/server-identity.js')
const { versions } = require('./tls/versions.js')

/**
 * The supported TLS options in normalized form. Unset options are absent.
 *
 * - `ca`: CA certificates in PEM; with `partialChain`, any of them may be the trust anchor
 * - `defaultCa` and `platformCa`: whether to trust Node's and the platform's default CAs
 * - `cert` and `key`: in PEM, with the key decrypted
 * - `servername`, `rejectUnauthorized`, `minVersion`, `maxVersion`
 * - `verifyIdentity`: calls the application's `checkServerIdentity`
 * - `error`, and nothing else: why the options are unusable. It is thrown when a connection needs them, so
 *   that held locks can still read their client's password and database.
 *
 * @typedef {Redacted & { ca?: string[], partialChain?: true, defaultCa?: number, platformCa?: boolean,
 *   cert?: string, key?: string, servername?: string, rejectUnauthorized?: boolean, error?: Error,
 *   minVersion?: 'TLSv1.3', maxVersion?: 'TLSv1.2', judge?: import('./tls/server-identity.js').Verifier }} TlsSettings
 */

/**
 * Options that affect trust or encryption but cannot be supported. They are rejected, not ignored.
 */
const REFUSED = {
  ALPNProtocols: 'pass none, Redis speaks one protocol',
  ALPNCallback: 'pass none, Redis speaks one protocol',
  ciphers: 'pass `minVersion`: with TLSv1.3 all ciphers are strong',
  clientCertEngine: 'pass `cert` and `key` as PEM',
  crl: 'pass `ca` without the revoked CA',
  ecdhCurve: 'pass no curves',
  localAddress: 'pass no local address',
  localPort: 'pass no local port',
  lookup: 'pass the address as `host` and the name in its certificate as `servername`',
  privateKeyEngine: 'pass `cert` and `key` as PEM',
  pskCallback: 'pass `cert` and `key`',
  secureContext: 'pass the options it was created from: `ca`, `cert` and `key`',
  sigalgs: 'pass no signature algorithms',
  socket: 'pass `host` and `port`',
}

/** Values of those options that equal Node's default behaviour, and are therefore accepted. */
const DEFAULTS = {
  ciphers: [tls.DEFAULT_CIPHERS, ''],
  ecdhCurve: ['auto'],
  localAddress: [''],
  localPort: [0],
}

/** Client identities by options object. Parsing a client certificate takes milliseconds. */
const identities = new WeakMap()

/**
 * @param {true | object} options `true`, or the options of `tls.connect`; unknown ones are ignored, as
 *   in Node
 * @returns {TlsSettings}
 */
function tlsSettings(options) {
  try {
    // Like ioredis and node_redis: anything truthy means TLS, and only an object has options.
    return settingsOf(typeof options === 'object' ? currentOptions(options) : {})
  } catch (error) {
    return new Redacted({ error })
  }
}

/**
 * Why the TLS options for a server or its Sentinels are unusable, if they are.
 *
 * @param {{ tls?: TlsSettings, sentinels?: { tls?: TlsSettings } }} settings
 */
function tlsErrorOf(settings) {
  return settings.sentinels?.tls?.error ?? settings.tls?.error
}

function assertUsableTls(settings) {
  const error = tlsErrorOf(settings)
  if (error) throw error
}

const copies = new WeakMap()

/**
 * Returns a snapshot of the options, which keeps its identity until a value changes. Applications
 * rotate certificates by mutating the object, or an array in it.
 */
function currentOptions(options) {
  if (typeof options !== 'object') return options
  const before = copies.get(options)
  const now = { ...options }
  for (const name of Object.keys(now)) {
    const list = now[name]
    if (Array.isArray(list))
      now[name] = shallowEqual(before?.[name], list) ? before[name] : [...list]
  }
  if (shallowEqual(before, now)) return before
  copies.set(options, now).set(now, now)
  return now
}

function settingsOf(given) {
  // As in Node, only an absent property gets the default, so `rejectUnauthorized: undefined`
  // verifies.
  const options = {
    rejectUnauthorized: process.env.NODE_TLS_REJECT_UNAUTHORIZED !== '0',
    ...given,
  }
  // An empty array counts as unset, except for `ca`, where it makes Node trust no CA.
  for (const [name, value] of Object.entries(options)) {
    if (name !== 'ca' && Array.isArray(value) && value.length === 0) options[name] = undefined
  }
  refuse(options)
  const { ca, pfx, servername } = options
  // The extra certificates in a `pfx` were not explicitly declared as trust anchors.
  const allowPartialTrustChain = options.allowPartialTrustChain ?? !pfx
  const isChecked = options.rejectUnauthorized !== false
  const named = ca && isChecked ? parseCa(ca) : []
  if (!identities.has(given)) identities.set(given, clientIdentity(options))
  const { cert, key, caCertificates: others } = identities.get(given)
  const trusted = isChecked ? [...named, ...others] : []
  return new Redacted({
    ...(trusted.length > 0 && { ca: trusted }),
    ...(trusted.length > 0 && allowPartialTrustChain && { partialChain: true }),
    ...(isChecked && !ca && defaultCa()),
    ...(cert && { cert, key }),
    ...(servername && { servername: hostName(servername) }),
    ...(isChecked && verifyServerIdentity(options.checkServerIdentity, trusted)),
    rejectUnauthorized: isChecked,
    ...versions(options),
  })
}

function hostName(value) {
  if (typeof value === 'string') return value
  throw new TypeError(
    `Expected the TLS option \`servername\` to be a string; got ${describeValue(value)}`,
  )
}

function refuse(options) {
  for (const name of Object.keys(REFUSED)) {
    const value = options[name]
    if (value === undefined || value === null || value === false) continue
    if (DEFAULTS[name]?.includes(value)) continue
    throw new TypeError(`The TLS option \`${name}\` is not supported: ${REFUSED[name]}`)
  }
}

module.exports = { assertUsableTls, currentOptions, tlsErrorOf, tlsSettings }
