'use strict'

// Adapts the application's `checkServerIdentity` for the native addon.

const { X509Certificate } = require('node:crypto')
const { describeValue } = require('../../format/redact.js')
const { defaultCertificates } = require('./ca.js')
const { issuersOf } = require('./chain.js')
const { readAll } = require('./pem.js')

/**
 * Throws unless the server's certificate chain, as concatenated DER, is valid for `host`.
 *
 * @typedef {(host: string, certificates: Buffer) => void} Verifier
 */

/**
 * One verifier per function and CA list, so that equal settings share a connection.
 *
 * @type {WeakMap<Function, Map<string, Verifier>>}
 */
const verifiers = new WeakMap()

/**
 * Returns a verifier that calls `check` as Node calls `checkServerIdentity`. `check` returns an
 * error if the certificate does not match the host.
 *
 * @param {unknown} check
 * @param {string[]} trusted   the configured CA certificates in PEM, if any
 * @returns {{ judge: Verifier } | undefined}
 */
function verifyServerIdentity(check, trusted) {
  if (!check) return undefined
  if (typeof check !== 'function') {
    throw new TypeError(
      `Expected the TLS option \`checkServerIdentity\` to be a function; got ${describeValue(check)}`,
    )
  }
  const known = verifiers.get(check) ?? new Map()
  verifiers.set(check, known)
  const key = trusted.join('')
  if (!known.has(key)) {
    known.set(key, (host, certificates) => {
      const refusal = check(host, toPeerCertificate(certificates, trusted))
      if (refusal) throw refusal
    })
  }
  return { verifyIdentity: known.get(key) }
}

/**
 * The leaf certificate in Node's format: linked by `issuerCertificate`, with the last linked to
 * itself.
 */
function toPeerCertificate(certificates, trusted) {
  const chain = []
  for (let rest = certificates; rest.length > 0; rest = rest.subarray(chain.at(-1).raw.length)) {
    chain.push(new X509Certificate(rest))
  }
  const [own, ...others] = chain
  const caCertificates = trusted.length > 0 ? readAll(trusted) : defaultCertificates()
  const issuers = issuersOf(own, [...others, ...caCertificates])
  const all = [own, ...issuers].map((one) => one.toLegacyObject())
  all.forEach((one, at) => (one.issuerCertificate = all[at + 1] ?? one))
  return all[0]
}

module.exports = { verifyServerIdentity }
