'use strict'

const { readFileSync } = require('node:fs')
const tls = require('node:tls')
const { certificatesIn, readAll, textOf, pemErrorReason } = require('./pem.js')

/**
 * The authorities that the option `ca` names, each as plain PEM.
 *
 * @param {unknown} ca
 * @returns {string[]}
 */
function parseCa(ca) {
  const texts = (Array.isArray(ca) ? ca : [ca]).map((one) => textOf('ca', one))
  const found = texts.flatMap(certificatesIn)
  if (found.length > 0) return found
  if (texts.length === 0) throw new TypeError('Expected the TLS option `ca` to contain a CA certificate')
  throw new TypeError(`Expected the TLS option \`ca\` to be PEM text: ${pemErrorReason(texts[0])}`)
}

/** The list that was last remembered, and its settings: Node returns the same one while nothing changes. */
let last = {}

/**
 * The settings that mean the authorities that Node trusts by default. Those of the platform are trusted, too, as
 * they were before Node's were, unless the program has chosen some by `tls.setDefaultCACertificates`.
 *
 * @returns {{ defaultCa: number, platformCa: boolean }}
 */
function defaultCa() {
  const list = defaultList()
  const file = process.env.NODE_EXTRA_CA_CERTS
  if (last.list !== list || last.file !== file) {
    const { NativeEngine } = require('../../binding/native.js')
    const platformCa = !isChosen(list)
    const trusted = platformCa ? [...list, ...authoritiesIn(file)] : list
    const defaultCa = NativeEngine.rememberAuthorities(trusted.join('\n'))
    last = { list, file, trusted, settings: { defaultCa, platformCa } }
  }
  return last.settings
}

/** The authorities that Node trusts by default. To parse them takes long, so that is done once for each list. */
function defaultCertificates() {
  defaultCa()
  return (last.certificates ??= readAll(last.trusted))
}

function defaultList() {
  return tls.getCACertificates?.('default') ?? (usesOpenSsl() ? [] : tls.rootCertificates)
}

/** Node itself warns if it cannot read the file. */
function authoritiesIn(file) {
  try {
    return file ? certificatesIn(readFileSync(file, 'utf8')) : []
  } catch {
    return []
  }
}

/** Whether Node was told to trust what OpenSSL does, which is what the platform does, and not its own list. */
function usesOpenSsl() {
  const { defines = [] } = process.config.target_defaults ?? {}
  const flags = [process.env.NODE_OPTIONS, ...process.execArgv].join(' ')
  const [flag] = flags.match(/--use[-_](openssl|bundled)[-_]ca/) ?? []
  return flag ? flag.includes('openssl') : defines.includes('NODE_OPENSSL_CERT_STORE')
}

/** Whether the program has removed some of Node's own, as far as can be told. */
function isChosen(list) {
  if (list === tls.rootCertificates || usesOpenSsl()) return false
  // Node writes them anew, with lines of another length.
  const bare = (pem) => pem.replace(/\s/g, '')
  const kept = new Set(list.map(bare))
  return !tls.rootCertificates.every((one) => kept.has(bare(one)))
}

module.exports = { parseCa, defaultCa, defaultCertificates }
