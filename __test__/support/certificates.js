'use strict'

const { execFileSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')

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

function createCa(dir, name) {
  const certFile = path.join(dir, `${name}.crt`)
  const keyFile = path.join(dir, `${name}.key`)
  const extensions = ['basicConstraints=critical,CA:TRUE', 'keyUsage=critical,keyCertSign,cRLSign']
  openssl([
    ...['req', '-x509', ...NEW_KEY, '-nodes', '-days', '30', '-subj', `/CN=dist-lock test ${name}`],
    ...['-keyout', keyFile, '-out', certFile],
    ...extensions.flatMap((extension) => ['-addext', extension]),
  ])
  return read(certFile, keyFile)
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
 * @param {{ by?: Certificate, extensions?: string[], subject?: string, key?: string[] }} [options]
 * @returns {Certificate}
 */
function issue(dir, name, { by, extensions, subject = `/CN=${name}`, key = NEW_KEY } = {}) {
  const [certFile, keyFile, requestFile, extensionFile] = ['crt', 'key', 'csr', 'ext'].map((end) =>
    path.join(dir, `${name}.${end}`),
  )
  const signer = by
    ? ['-CA', by.certFile, '-CAkey', by.keyFile, '-CAcreateserial']
    : ['-signkey', keyFile]
  if (extensions) fs.writeFileSync(extensionFile, extensions.join('\n'))
  openssl(['req', ...key, '-nodes', '-subj', subject, '-keyout', keyFile, '-out', requestFile])
  openssl([
    ...['x509', '-req', '-days', '30', '-in', requestFile, '-out', certFile, ...signer],
    ...(extensions ? ['-extfile', extensionFile] : []),
  ])
  return read(certFile, keyFile)
}

function read(certFile, keyFile) {
  return {
    certFile,
    keyFile,
    cert: fs.readFileSync(certFile, 'utf8'),
    key: fs.readFileSync(keyFile, 'utf8'),
  }
}

function openssl(args) {
  execFileSync('openssl', args, { stdio: ['ignore', 'ignore', 'pipe'] })
}

module.exports = { certificates, issue, signed }
