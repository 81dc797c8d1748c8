'use strict'

const { constants } = require('node:crypto')
const tls = require('node:tls')
const { describeValue } = require('../../format/redact.js')

const VERSIONS = ['TLSv1', 'TLSv1.1', 'TLSv1.2', 'TLSv1.3']

/** What `secureProtocol` means in Node, of versions that are supported here. */
const PROTOCOLS = {
  TLS_method: {},
  TLS_client_method: {},
  SSLv23_method: { maxVersion: 'TLSv1.2' },
  SSLv23_client_method: { maxVersion: 'TLSv1.2' },
  TLSv1_2_method: { minVersion: 'TLSv1.2', maxVersion: 'TLSv1.2' },
  TLSv1_2_client_method: { minVersion: 'TLSv1.2', maxVersion: 'TLSv1.2' },
}

/**
 * The versions of TLS to speak. Rust supports 1.2 and 1.3, so only a narrower range is passed on.
 *
 * @param {object} options   of `tls.connect`
 * @returns {{ minVersion?: 'TLSv1.3', maxVersion?: 'TLSv1.2' }}
 */
function versions({ secureProtocol, secureOptions, ...options }) {
  const { minVersion, maxVersion } = secureProtocol ? ofProtocol(secureProtocol) : options
  const min = version('minVersion', minVersion || tls.DEFAULT_MIN_VERSION)
  const max = version('maxVersion', maxVersion || tls.DEFAULT_MAX_VERSION)
  // The other flags of `secureOptions` are for servers, or for versions that are never spoken here.
  const speaks2 = min <= 2 && max >= 2 && !(secureOptions & constants.SSL_OP_NO_TLSv1_2)
  const speaks3 = max >= 3 && !(secureOptions & constants.SSL_OP_NO_TLSv1_3)
  if (!speaks2 && !speaks3) {
    throw new TypeError(
      `Expected the TLS option \`maxVersion\` to be 'TLSv1.2' or 'TLSv1.3' and not below \`minVersion\`; got ${describeValue(maxVersion)}`,
    )
  }
  return { ...(!speaks2 && { minVersion: 'TLSv1.3' }), ...(!speaks3 && { maxVersion: 'TLSv1.2' }) }
}

function ofProtocol(name) {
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
