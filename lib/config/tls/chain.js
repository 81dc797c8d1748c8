'use strict'

/**
 * Those that lead from a certificate to its last authority, as far as they are `known`.
 *
 * @param {import('node:crypto').X509Certificate} certificate
 * @param {import('node:crypto').X509Certificate[]} known
 */
function issuersOf(certificate, known) {
  const issuers = []
  // An authority that ends the chain may be known twice, as a server may show it, too.
  for (let last = certificate; last && !last.checkIssued(last);) {
    last = known.find((one) => last.checkIssued(one) && !issuers.includes(one))
    if (last) issuers.push(last)
  }
  return issuers
}

module.exports = { issuersOf }
