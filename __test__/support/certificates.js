'use strict'

const { execFileSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { OPENSSL, outputOf, requireProgram } = require('../../scripts/programs.js')

/**
 * A certificate with its key, as PEM text and as files.
 *
 * @typedef {{ cert: string, key: string, certFile: string, keyFile: string }} Certificate
 */

let cached

/**
 * Returns the certificates for TLS tests, created once per process in a temporary directory:
 *
 * - `ca`         signs `server`, `named` and `client`
 * - `server`     for localhost, 127.0.0.1 and ::1
 * - `named`      only for the name redis.test, so connecting to 127.0.0.1 needs `servername`
 * - `x509v1`    X.509 version 1, which some libraries cannot parse
 * - `client`     for clients, with the common name `client`
 * - `otherCa`    signs none of the servers' certificates
 * - `untrusted`   a client certificate signed by `otherCa`
 *
 * @returns {Record<'ca'|'server'|'named'|'x509v1'|'client'|'otherCa'|'untrusted', Certificate>}
 */
function certificates() {
  cached ??= generate()
  return cached
}

function generate() {
  const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-tls-'))
  process.on('exit', () => fs.rmSync(dir, { recursive: true, force: true }))

  const ca = createCa(dir, 'ca')
  const otherCa = createCa(dir, 'other-ca')

  return {
    ca,
    otherCa,
    server: signed(dir, 'server', ca, 'serverAuth', 'DNS:localhost,IP:127.0.0.1,IP:::1'),
    named: signed(dir, 'named', ca, 'serverAuth', 'DNS:redis.test'),
    x509v1: issue(dir, 'x509v1'),
    client: signed(dir, 'client', ca, 'clientAuth', 'DNS:client'),
    untrusted: signed(dir, 'untrusted', otherCa, 'clientAuth', 'DNS:untrusted'),
  }
}

const NEW_KEY = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1']

/** A `validity` in the past. */
const EXPIRED = ['20200101000000Z', '20210101000000Z']

function createCa(dir, name) {
  const extensions = ['basicConstraints=critical,CA:TRUE', 'keyUsage=critical,keyCertSign,cRLSign']
  return issue(dir, name, { subject: `/CN=dist-lock test ${name}`, extensions })
}

function signed(dir, name, ca, usage, names) {
  const extensions = [
    'basicConstraints=critical,CA:FALSE',
    'keyUsage=critical,digitalSignature',
    `extendedKeyUsage=${usage}`,
    `subjectAltName=${names}`,
  ]
  return issue(dir, name, { by: ca, extensions })
}

/**
 * Creates a certificate. Without `by`, it is self-signed. Without `extensions`, it is X.509 version
 * 1, which some libraries cannot parse.
 *
 * @param {string} dir
 * @param {string} name   the file name, and the common name unless `subject` is set
 * @param {object} [options]
 * @param {Certificate} [options.by]
 * @param {string[]} [options.extensions]   lines of an OpenSSL configuration
 * @param {string} [options.subject]
 * @param {string[]} [options.key]   the arguments of `openssl req` that select the key
 * @param {string[]} [options.validity]   start and end as `YYYYMMDDhhmmssZ`; needs `extensions`
 * @param {string[]} [options.args]   further arguments of `openssl req`
 * @returns {Certificate}
 */
function issue(dir, name, options = {}) {
  const { by, extensions, subject = `/CN=${name}`, key = NEW_KEY, validity, args = [] } = options
  const file = (end) => path.join(dir, `${name}.${end}`)
  fs.writeFileSync(file('cnf'), configuration(file('index'), extensions))
  const config = ['-config', file('cnf')]
  const request = [
    'req',
    '-new',
    ...config,
    ...key,
    '-nodes',
    '-keyout',
    file('key'),
    '-subj',
    subject,
    ...args,
  ]
  const output = ['-out', file('crt'), ...(extensions ? ['-extensions', 'extensions'] : v1Flags())]
  if (validity) {
    // Only `openssl ca` takes dates in all versions of OpenSSL.
    const signer = by
      ? ['-cert', by.certFile, '-keyfile', by.keyFile]
      : ['-selfsign', '-keyfile', file('key')]
    fs.writeFileSync(file('index'), '')
    openssl(...request, '-out', file('csr'))
    openssl(
      ...['ca', '-batch', '-notext', '-preserveDN', ...config, '-in', file('csr'), '-outdir', dir],
      ...['-startdate', validity[0], '-enddate', validity[1], ...signer, ...output],
    )
  } else {
    const signer = by ? ['-CA', by.certFile, '-CAkey', by.keyFile] : []
    openssl(...request, '-x509', '-days', '30', ...signer, ...output)
  }
  return read(file('crt'), file('key'))
}

function configuration(database, extensions = []) {
  return `[req]
distinguished_name = subject
[subject]
commonName = optional
[ca]
default_ca = ca
database = ${database}
rand_serial = yes
default_md = sha256
policy = subject
[extensions]
${extensions.join('\n')}
`
}

let requestHelp

/** Since version 3.2, OpenSSL creates X.509 v1 only on request. */
function v1Flags() {
  requestHelp ??= outputOf(requireProgram(OPENSSL), ['req', '-help'])
  return requestHelp.includes('-x509v1') ? ['-x509v1'] : []
}

function read(certFile, keyFile) {
  return {
    certFile,
    keyFile,
    cert: fs.readFileSync(certFile, 'utf8'),
    key: fs.readFileSync(keyFile, 'utf8'),
  }
}

/** Runs OpenSSL, and returns its stdout. */
function openssl(...args) {
  return execFileSync(requireProgram(OPENSSL), args, { stdio: ['ignore', 'pipe', 'pipe'] })
}

module.exports = { EXPIRED, certificates, issue, openssl, signed }
