'use strict'

// Resolves the allowed TLS protocol versions.

const { constants } = require('node:crypto')
const tls = require('node:tls')
const { describeValue } = require('../../format/redact.js')

const VERSIONS = ['TLSv1', 'TLSv1.1', 'TLSv1.2', 'TLSv1.3']

/** The version range of each supported `secureProtocol` value, as in Node. */
const PROTOCOLS = {
  TLS_method: {},
  TLS_client_method: {},
  SSLv23_method: { maxVersion: 'TLSv1.2' },
  SSLv23_client_method: { maxVersion: 'TLSv1.2' },
  TLSv1_2_method: { minVersion: 'TLSv1.2', maxVersion: 'TLSv1.2' },
  TLSv1_2_client_method: { minVersion: 'TLSv1.2', maxVersion: 'TLSv1.2' },
}

/**
 * Returns the allowed TLS versions. The addon supports 1.2 and 1.3, so only a narrower range is
 * set.
 *
 * @param {object} options   of `tls.connect`
 * @returns {{ minVersion?: 'TLSv1.3', maxVersion?: 'TLSv1.2' }}
 */
function versions({ secureProtocol, secureOptions, ...options }) {
  const { minVersion, maxVersion } = secureProtocol ? protocolRange(secureProtocol) : options
  const min = version('minVersion', minVersion || tls.DEFAULT_MIN_VERSION)
  const max = version('maxVersion', maxVersion || tls.DEFAULT_MAX_VERSION)
  // The other `secureOptions` flags apply to servers, or to versions that are never used here.
  const allowsTls12 = min <= 2 && max >= 2 && !(secureOptions & constants.SSL_OP_NO_TLSv1_2)
  const allowsTls13 = max >= 3 && !(secureOptions & constants.SSL_OP_NO_TLSv1_3)
  if (!allowsTls12 && !allowsTls13) {
    throw new TypeError(
      `Expected the TLS option \`maxVersion\` to be 'TLSv1.2' or 'TLSv1.3' and not below \`minVersion\`; got ${describeValue(maxVersion)}`,
    )
  }
  return {
    ...(!allowsTls12 && { minVersion: 'TLSv1.3' }),
    ...(!allowsTls13 && { maxVersion: 'TLSv1.2' }),
  }
}

function protocolRange(name) {
  if (Object.hasOwn(PROTOCOLS, name)) return PROTOCOLS[name]
  throw new TypeError(
    'The TLS option `secureProtocol` is not supported: pass `minVersion` and `maxVersion`',
  )
}

function version(name, value) {
  const index = VERSIONS.indexOf(value)
  if (index !== -1) return index
  throw new TypeError(
    `Expected the TLS option \`${name}\` to be 'TLSv1.2' or 'TLSv1.3'; got ${describeValue(value)}`,
  )
}

module.exports = { versions }
