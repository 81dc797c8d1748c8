'use strict'

// The trusted CA certificates: the `ca` option, and Node's defaults.

const { readFileSync } = require('node:fs')
const tls = require('node:tls')
const { authoritiesIn, readAll, textOf, pemErrorReason } = require('./pem.js')

/**
 * Parses the `ca` option into one plain PEM string per certificate.
 *
 * @param {unknown} ca
 * @returns {string[]}
 */
function parseCa(ca) {
  const texts = (Array.isArray(ca) ? ca : [ca]).map((one) => textOf('ca', one))
  const found = texts.flatMap(authoritiesIn)
  if (found.length > 0) return found
  if (texts.length === 0)
    throw new TypeError('Expected the TLS option `ca` to contain a CA certificate')
  throw new TypeError(`Expected the TLS option \`ca\` to be PEM text: ${pemErrorReason(texts[0])}`)
}

/** The last CA list and its settings. Node returns the same array until the list changes. */
let last = {}

/**
 * The settings that select Node's default CAs. For compatibility with earlier releases, the
 * platform's CAs are trusted too, unless the application has restricted the list with
 * `tls.setDefaultCACertificates`.
 *
 * @returns {{ defaultCa: number, platformCa: boolean }}
 */
function defaultCa() {
  const list = defaultList()
  const file = process.env.NODE_EXTRA_CA_CERTS
  if (last.list !== list || last.file !== file) {
    const { NativeEngine } = require('../../binding/native.js')
    const platformCa = !isRestricted(list)
    const trusted = platformCa ? [...list, ...readCaFile(file)] : list
    const defaultCa = NativeEngine.registerDefaultCa(trusted.join('\n'))
    last = { list, file, trusted, settings: { defaultCa, platformCa } }
  }
  return last.settings
}

/** Node's default CA certificates. Parsing is slow, so the result is cached per list. */
function defaultCertificates() {
  defaultCa()
  return (last.certificates ??= readAll(last.trusted))
}

function defaultList() {
  return tls.getCACertificates?.('default') ?? (usesOpenSsl() ? [] : tls.rootCertificates)
}

/** Node itself warns if it cannot read the file. */
function readCaFile(file) {
  try {
    return file ? authoritiesIn(readFileSync(file, 'utf8')) : []
  } catch {
    return []
  }
}

/**
 * Whether Node is configured to use OpenSSL's (the platform's) CA store instead of its bundled
 * list.
 */
function usesOpenSsl() {
  const { defines = [] } = process.config.target_defaults ?? {}
  const flags = [process.env.NODE_OPTIONS, ...process.execArgv].join(' ')
  const [flag] = flags.match(/--use[-_](openssl|bundled)[-_]ca/) ?? []
  return flag ? flag.includes('openssl') : defines.includes('NODE_OPENSSL_CERT_STORE')
}

/** Whether the application appears to have removed some of Node's bundled CAs. */
function isRestricted(list) {
  if (list === tls.rootCertificates || usesOpenSsl()) return false
  // Node re-encodes the certificates with a different line length.
  const bare = (pem) => pem.replace(/\s/g, '')
  const kept = new Set(list.map(bare))
  return !tls.rootCertificates.every((one) => kept.has(bare(one)))
}

module.exports = { parseCa, defaultCa, defaultCertificates }
