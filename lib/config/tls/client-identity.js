'use strict'

const { createPrivateKey, X509Certificate } = require('node:crypto')
const { defaultCertificates } = require('./ca.js')
const { issuersOf } = require('./chain.js')
const { certificatesIn, readAll, textOf, pemErrorReason } = require('./pem.js')
const { readPfx } = require('./pfx.js')

/**
 * Who we are to a server that asks for a certificate.
 *
 * @typedef {object} Identity
 * @property {string} [cert]   PEM text of the certificate and those that lead to its authority
 * @property {string} [key]    PEM text of its key, not encrypted
 * @property {string[]} authorities   PEM texts of others that came with it, which Node trusts, too
 */

/** @typedef {{ own: X509Certificate, others: X509Certificate[], key: import('node:crypto').KeyObject }} Parts */

/**
 * Reads the options `cert`, `key`, `passphrase` and `pfx` of `tls.connect`. Of several identities, the last one counts.
 * As in Node, a certificate that comes alone is completed from the authorities.
 *
 * @param {object} options
 * @returns {Identity}
 */
function clientIdentity({ cert, key, passphrase, pfx, ca }) {
  if (!cert && !key && !isSet(pfx)) return { authorities: [] }
  if (isSet(passphrase) && typeof passphrase !== 'string') {
    throw new TypeError(
      `Expected the TLS option \`passphrase\` to be a string; got ${typeof passphrase}`,
    )
  }
  const read = isSet(pfx) ? readPfx(listOf(pfx).at(-1), passphrase) : readPem(cert, key, passphrase)
  const { own, others } = read
  return {
    cert: [own, ...(others.length > 0 ? others : between(own, ca))].join(''),
    key: withPublicPart(read.key).export({ type: 'pkcs8', format: 'pem' }),
    authorities: isSet(pfx) ? others.map(String) : [],
  }
}

/** @returns {Parts} */
function readPem(cert, key, passphrase) {
  if (!cert || !key) throw new TypeError('Expected the TLS options `cert` and `key` together')
  const chains = listOf(cert).map(chain)
  const keys = listOf(key).map((one) => privateKey(one, passphrase))
  for (const [own, ...others] of chains.reverse()) {
    const fitting = keys.find((one) => own.checkPrivateKey(one))
    if (fitting) return { own, others, key: fitting }
  }
  throw new TypeError(
    'The TLS options `cert` and `key` do not match: the key does not belong to the first certificate in `cert`',
  )
}

function chain(value) {
  const text = textOf('cert', value)
  const certificates = certificatesIn(text)
  if (certificates.length > 0) return certificates.map((one) => new X509Certificate(one))
  throw new TypeError(
    `Expected the TLS option \`cert\` to be a certificate in PEM: ${pemErrorReason(text)}`,
  )
}

/** Those that lead from a certificate to its authority, which the server knows. Of equal ones, the first that is valid now. */
function between(certificate, ca) {
  const textsIn = (one) => certificatesIn(textOf('ca', one))
  const all = ca ? readAll(listOf(ca).flatMap(textsIn)) : defaultCertificates()
  const known = all.filter(({ subject, issuer }) => subject !== issuer)
  return issuersOf(certificate, [...known.filter(isValid), ...known])
}

function isValid({ validFrom, validTo }) {
  return Date.parse(validFrom) <= Date.now() && Date.now() <= Date.parse(validTo)
}

/** Java's tools leave that out of a key on a curve, and Rust needs it. */
function withPublicPart(key) {
  if (!['prime256v1', 'secp384r1'].includes(key.asymmetricKeyDetails?.namedCurve)) return key
  return createPrivateKey({ key: key.export({ format: 'jwk' }), format: 'jwk' })
}

/** The key, or an error that holds no part of it, and so not what OpenSSL says of it, either. */
function privateKey(value, passphraseOfAll) {
  const { pem = value, passphrase = passphraseOfAll } = ArrayBuffer.isView(value)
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
    throw new TypeError(`The TLS option \`key\` cannot be decrypted: ${why}`)
  }
}

function listOf(value) {
  return Array.isArray(value) ? value : [value]
}

function isSet(value) {
  return value !== undefined && value !== null
}

module.exports = { clientIdentity }
