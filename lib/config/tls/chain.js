'use strict'

// Certificate chain building.

/** OpenSSL's default. Copies of CAs that have signed each other could extend a chain further. */
const MAX_ISSUERS = 100

/**
 * Returns the issuers from a certificate up to its root, as far as they are in `known`.
 *
 * @param {import('node:crypto').X509Certificate} certificate
 * @param {import('node:crypto').X509Certificate[]} known
 */
function issuersOf(certificate, known) {
  const issuers = []
  // Stop at a self-signed root. It may be in `known` twice, because the server may send it too.
  for (let last = certificate; last && !last.checkIssued(last) && issuers.length < MAX_ISSUERS;) {
    last = known.find((one) => last.checkIssued(one) && !issuers.includes(one))
    if (last) issuers.push(last)
  }
  return issuers
}

module.exports = { issuersOf }
