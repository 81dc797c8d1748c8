'use strict'

// The client certificate and key for mutual TLS.

const { createPrivateKey } = require('node:crypto')
const { clientIdentityError } = require('../../binding/native.js')
const { defaultCertificates } = require('./ca.js')
const { issuersOf } = require('./chain.js')
const { authoritiesIn, certificatesIn, readAll, textOf, pemErrorReason } = require('./pem.js')
const { readPfx } = require('./pfx.js')

/**
 * The identity presented to a server that requests a client certificate.
 *
 * @typedef {object} Identity
 * @property {string} [cert]   the certificate and its intermediates, in PEM
 * @property {string} [key]    the decrypted private key, in PEM
 * @property {string[]} caCertificates   the other certificates of a `pfx`, in PEM, which Node also trusts
 */

/** @typedef {import('node:crypto').X509Certificate} X509Certificate */
/** @typedef {{ own: X509Certificate, others: X509Certificate[], key: import('node:crypto').KeyObject }} Parts */

/**
 * Reads the `cert`, `key`, `passphrase` and `pfx` options of `tls.connect`. If there are several
 * identities, the last one wins. As in Node, the chain of a single certificate is completed from
 * the CA certificates.
 *
 * @param {object} options
 * @returns {Identity}
 */
function clientIdentity({ cert, key, passphrase, pfx, ca }) {
  if (!cert && !key && !isSet(pfx)) return { caCertificates: [] }
  if (isSet(passphrase) && typeof passphrase !== 'string') {
    throw new TypeError(
      `Expected the TLS option \`passphrase\` to be a string; got ${typeof passphrase}`,
    )
  }
  const read = isSet(pfx) ? readPfx(listOf(pfx).at(-1), passphrase) : readPem(cert, key, passphrase)
  const { own, others } = read
  const names = isSet(pfx) ? { cert: 'pfx', key: 'pfx' } : { cert: 'cert', key: 'key' }
  const identity = {
    cert: [own, ...(others.length > 0 ? others : intermediatesOf(own, ca))].join(''),
    key: exportKey(names.key, read.key),
  }
  // The addon accepts fewer keys and certificates than Node.
  const refusal = clientIdentityError(identity.cert, identity.key, names.cert, names.key)
  if (refusal) throw new TypeError(refusal)
  return { ...identity, caCertificates: isSet(pfx) ? others.map(String) : [] }
}

/** @returns {Parts} */
function readPem(cert, key, passphrase) {
  if (!cert || !key) throw new TypeError('Expected the TLS options `cert` and `key` together')
  const chains = listOf(cert).map(chain)
  const keys = listOf(key).map((one) => privateKey(one, passphrase))
  for (const [own, ...others] of chains.reverse()) {
    const matching = keys.find((one) => own.checkPrivateKey(one))
    if (matching) return { own, others, key: matching }
  }
  throw new TypeError(
    'The TLS options `cert` and `key` do not match: the key does not belong to the first certificate in `cert`',
  )
}

function chain(value) {
  const text = textOf('cert', value)
  const blocks = certificatesIn(text)
  const certificates = readAll(blocks)
  if (blocks.length > 0 && certificates.length === blocks.length) return certificates
  throw new TypeError(
    `Expected the TLS option \`cert\` to be a certificate in PEM: ${pemErrorReason(text)}`,
  )
}

/**
 * The intermediates between a certificate and its root. Among duplicates, prefers the first valid
 * one.
 */
function intermediatesOf(certificate, ca) {
  const textsIn = (one) => authoritiesIn(textOf('ca', one))
  const all = ca ? readAll(listOf(ca).flatMap(textsIn)) : defaultCertificates()
  const known = all.filter(({ subject, issuer }) => subject !== issuer)
  return issuersOf(certificate, [...known.filter(isValid), ...known])
}

function isValid({ validFrom, validTo }) {
  return Date.parse(validFrom) <= Date.now() && Date.now() <= Date.parse(validTo)
}

/**
 * Exports the key of the option `name` for the addon. An EC key gets its public point, which Java's
 * tools omit and the Rust TLS library requires.
 */
function exportKey(name, key) {
  const encoding = { type: 'pkcs8', format: 'pem' }
  try {
    // This must come first. It throws if an EC key's private number is too long for its curve,
    // whereas reading `asymmetricKeyDetails` aborts the process.
    const pem = key.export(encoding)
    const curve = key.asymmetricKeyType === 'ec' && key.asymmetricKeyDetails.namedCurve
    if (!['prime256v1', 'secp384r1'].includes(curve)) return pem
    return createPrivateKey({ key: key.export({ format: 'jwk' }), format: 'jwk' }).export(encoding)
  } catch {
    throw new TypeError(`The TLS option \`${name}\` cannot be used: the key is damaged`)
  }
}

/** Parses a private key. Errors omit OpenSSL's message, so that they cannot leak key material. */
function privateKey(value, defaultPassphrase) {
  const { pem = value, passphrase = defaultPassphrase } = ArrayBuffer.isView(value)
    ? {}
    : Object(value)
  const key = textOf('key', typeof pem === 'object' && !ArrayBuffer.isView(pem) ? undefined : pem)
  const isEncrypted = key.includes('ENCRYPTED')
  if (isEncrypted && !isSet(passphrase)) {
    throw new TypeError(
      'The TLS option `key` cannot be decrypted: pass its passphrase as `passphrase`',
    )
  }
  try {
    return createPrivateKey({ key, ...(isSet(passphrase) && { passphrase }) })
  } catch (error) {
    if (!isEncrypted) {
      throw new TypeError(
        `Expected the TLS option \`key\` to be a private key in PEM: ${pemErrorReason(key)}`,
      )
    }
    const why = /unsupported/i.test(error.code)
      ? 'Node does not support its encryption'
      : '`passphrase` is wrong'
    throw new TypeError(`The TLS option \`key\` cannot be decrypted: ${why}, or the key is damaged`)
  }
}

function listOf(value) {
  return Array.isArray(value) ? value : [value]
}

function isSet(value) {
  return value !== undefined && value !== null
}

module.exports = { clientIdentity }
