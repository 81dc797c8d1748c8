'use strict'

const { X509Certificate } = require('node:crypto')
const { describeValue } = require('../../format/redact.js')
const { defaultCertificates } = require('./ca.js')
const { issuersOf } = require('./chain.js')
const { readAll } = require('./pem.js')

/**
 * Throws unless a server is the `host`. It shows these certificates, in DER, one after the other.
 *
 * @typedef {(host: string, certificates: Buffer) => void} Judge
 */

/**
 * Equal settings share a connection, so a function and its authorities have one judge.
 *
 * @type {WeakMap<Function, Map<string, Judge>>}
 */
const judges = new WeakMap()

/**
 * What calls the caller's `checkServerIdentity` as Node does: it returns an error if the certificate is not that of
 * the host.
 *
 * @param {unknown} check
 * @param {string[]} trusted   PEM texts of the authorities that were given, if any were
 * @returns {{ judge: Judge } | undefined}
 */
function verifyServerIdentity(check, trusted) {
  if (!check) return undefined
  if (typeof check !== 'function') {
    throw new TypeError(
      `Expected the TLS option \`checkServerIdentity\` to be a function; got ${describeValue(check)}`,
    )
  }
  const known = judges.get(check) ?? new Map()
  judges.set(check, known)
  const key = trusted.join('')
  if (!known.has(key)) {
    known.set(key, (host, certificates) => {
      const refusal = check(host, described(certificates, trusted))
      if (refusal) throw refusal
    })
  }
  return { judge: known.get(key) }
}

/** The first certificate as Node describes it: each has its issuer, and the last one is its own. */
function described(certificates, trusted) {
  const chain = []
  for (let rest = certificates; rest.length > 0; rest = rest.subarray(chain.at(-1).raw.length)) {
    chain.push(new X509Certificate(rest))
  }
  const [own, ...others] = chain
  const authorities = trusted.length > 0 ? readAll(trusted) : defaultCertificates()
  const issuers = issuersOf(own, [...others, ...authorities])
  const all = [own, ...issuers].map((one) => one.toLegacyObject())
  all.forEach((one, at) => (one.issuerCertificate = all[at + 1] ?? one))
  return all[0]
}

module.exports = { verifyServerIdentity }
