'use strict'

// Valid TLS files of each kind, for tests that damage them.

const { createPrivateKey } = require('node:crypto')
const path = require('node:path')
const { certificates, issue, openssl } = require('../../support/certificates.js')
const { derOf, encode } = require('./damage.js')

const { ca, client } = certificates()
const dir = path.dirname(ca.certFile)

const ec = (curve) => ['-newkey', 'ec', '-pkeyopt', `ec_paramgen_curve:${curve}`]

/** The arguments of `openssl req` for each type of key. */
const KEY_TYPES = {
  'P-256': ec('prime256v1'),
  'P-384': ec('secp384r1'),
  RSA: ['-newkey', 'rsa:2048'],
  Ed25519: ['-newkey', 'ed25519'],
  'P-521': ec('secp521r1'),
  Ed448: ['-newkey', 'ed448'],
  'RSA-PSS': ['-newkey', 'rsa-pss:1024', '-pkeyopt', 'rsa_pss_keygen_md:sha256'],
}

const extensions = ['extendedKeyUsage=clientAuth']

/** A client certificate for each type of key. */
const clients = Object.fromEntries(
  Object.entries(KEY_TYPES).map(([type, key]) => [
    type,
    issue(dir, type, { by: ca, extensions, key }),
  ]),
)

const intermediate = issue(dir, 'intermediate', {
  by: ca,
  extensions: ['basicConstraints=CA:TRUE'],
})
const leaf = issue(dir, 'leaf', { by: intermediate, extensions })

const passphrase = 'open'

/** A lengthened iteration count is valid, so it starts at 1 to stay quick. */
const ONE_ITERATION = ['-iter', '1']

/** Without a MAC and encryption, damage reaches the key and the certificates. */
const UNPROTECTED = ['-nomac', '-certpbe', 'NONE', '-keypbe', 'NONE', '-passout', 'pass:']
const ENCRYPTED = ['-passout', `pass:${passphrase}`]

function pkcs12({ certFile, keyFile }, args = UNPROTECTED) {
  const files = ['-in', certFile, '-inkey', keyFile]
  return openssl('pkcs12', '-export', ...files, ...ONE_ITERATION, ...args)
}

/** A PKCS #12 file whose certificate is `depth` bags deep. OpenSSL reads that, but does not write it. */
function nestedPkcs12({ cert, key }, depth) {
  const list = (...parts) => encode(0x30, Buffer.concat(parts))
  const typed = (id, value) =>
    list(encode(6, Buffer.from(`2a864886f70d01${id}`, 'hex')), encode(0xa0, value))
  const data = (bytes) => typed('0701', encode(4, bytes))
  let bag = typed('0c0a0103', typed('091601', encode(4, derOf(cert))))
  for (let level = 0; level < depth; level++) bag = typed('0c0a0106', list(bag))
  return list(encode(2, Buffer.of(3)), data(list(data(list(typed('0c0a0101', derOf(key)), bag)))))
}

const converted = ({ key }, type) => createPrivateKey(key).export({ type, format: 'pem' })
const fromKey = (command, ...args) => String(openssl(command, '-in', client.keyFile, ...args))
const trusted = (...uses) => String(openssl('x509', '-in', ca.certFile, '-trustout', ...uses))

/**
 * @typedef {object} File
 * @property {'ca' | 'cert' | 'key' | 'pfx'} option
 * @property {string | Buffer} content   PEM text with one block, or DER
 * @property {(content: string | Buffer) => object} options   TLS options that contain `content`
 */

/** @returns {File} */
function file(option, content, others = {}, { before = '', after = '' } = {}) {
  const options = (value) => ({
    ca: ca.cert,
    ...others,
    [option]: before || after ? before + value + after : value,
  })
  return { option, content, options }
}

/** Makes dist-lock parse `ca` to complete the client's chain and the server's. */
const readsCa = { cert: leaf.cert, key: leaf.key, checkServerIdentity() {} }

/** @type {Record<string, File>} */
const FILES = {
  'a CA': file('ca', ca.cert, readsCa, { after: intermediate.cert }),
  'a CA with trust settings': file('ca', trusted('-addtrust', 'serverAuth', '-setalias', 'ours'), {
    cert: client.cert,
    key: client.key,
  }),
  'an intermediate in ca': file('ca', intermediate.cert, readsCa, { before: ca.cert }),
  'a client certificate': file('cert', client.cert, { key: client.key }),
  'a client certificate with trust settings': file(
    'cert',
    String(openssl('x509', '-in', client.certFile, '-addtrust', 'clientAuth')),
    { key: client.key },
  ),
  'an intermediate in cert': file('cert', intermediate.cert, readsCa, { before: leaf.cert }),
  ...Object.fromEntries(
    Object.entries(clients).map(([type, { cert, key }]) => [
      `a PKCS #8 key (${type})`,
      file('key', key, { cert }),
    ]),
  ),
  'a SEC 1 key': file('key', converted(client, 'sec1'), { cert: client.cert }),
  'a key without its public point': file('key', fromKey('ec', '-no_public'), { cert: client.cert }),
  'a key with explicit parameters': file('key', fromKey('ec', '-param_enc', 'explicit'), {
    cert: client.cert,
  }),
  'a PKCS #1 key': file('key', converted(clients.RSA, 'pkcs1'), { cert: clients.RSA.cert }),
  'an encrypted key': file('key', fromKey('pkcs8', '-topk8', ...ONE_ITERATION, ...ENCRYPTED), {
    cert: client.cert,
    passphrase,
  }),
  'a pfx with an intermediate': file(
    'pfx',
    pkcs12(leaf, [...UNPROTECTED, '-certfile', intermediate.certFile]),
    { checkServerIdentity() {} },
  ),
  'a pfx with an RSA key': file('pfx', pkcs12(clients.RSA)),
  'a pfx with nested bags': file('pfx', nestedPkcs12(client, 2)),
  'an encrypted pfx': file('pfx', pkcs12(client, ENCRYPTED), { passphrase }),
}

module.exports = { FILES, clients, nestedPkcs12, pkcs12 }
