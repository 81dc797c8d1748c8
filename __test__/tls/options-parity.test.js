'use strict'

// TLS options have the same meaning as in Node: locking works exactly when Node can connect.
//
// SECURITY.md lists where verification is more lenient, and how SNI differs. Other known limits:
// - Key exchange must use X25519, P-256 or P-384. Keys must be RSA of at least 2048 bits (client keys: 2048,
//   3072 or 4096, with exponent 65537), ECDSA on P-256 or P-384, or Ed25519.
// - Rejected although Node accepts them: SHA-224, SHA-3, ECDSA with SHA-512, RSA-PSS keys, RSA-PSS with a
//   salt length other than the hash length, dates before 1970, SGC as the only usage, critical policy or
//   Netscape extensions, name constraints on anything but hosts and addresses, and an issuer name that is
//   encoded differently in the CA's own certificate.
// - A version 1 or CA:TRUE server certificate needs its direct issuer in `ca`.
// - The trust settings of a TRUSTED CERTIFICATE do not override its extended key usage.
// - `servername` must be one host name without a wildcard or port, and its last label must not be numeric.
// - System CAs are ignored if `tls.setDefaultCACertificates` removed any of Node's. Before Node 22.15,
//   NODE_EXTRA_CA_CERTS must be absolute if the program changes its directory.
// - A port that also accepts plain text is reported as having no TLS if the first handshake takes over a
//   second. A silent handshake is retried after 3.5 seconds.

const assert = require('node:assert/strict')
const { constants, createPrivateKey, X509Certificate } = require('node:crypto')
const { after, before, test } = require('node:test')
const tls = require('node:tls')

const distLock = require('../..')
const { toSource } = require('../../lib/config/source.js')
const { certificates, openssl } = require('../support/certificates.js')
const { startRedis } = require('../support/redis.js')
const { nodeCanConnect, supportsPartialChains, supportsIpServername } = require('../support/tls.js')

const { ca, otherCa, client, server, untrusted } = certificates()

let redis // Has a certificate for 127.0.0.1.
let strict // Also requires a client certificate.
const starting = ['no', 'yes'].map((authClients) =>
  startRedis({ after }, { tls: { certificate: server, authClients } }),
)
before(async () => ([redis, strict] = await Promise.all(starting)))

const trusted = (...uses) => openssl('x509', '-in', ca.certFile, '-trustout', ...uses).toString()

const body = ca.cert.split('\n').slice(1, -2)
/** Corrupts the inner lengths of a certificate but leaves the PEM well-formed. */
const damaged = (pem) => pem.replace(/^(MII...)...../m, '$1/////')
const DAMAGED = '-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n'
const BOM = '\uFEFF'

/** The same CA in every format that occurs in practice. */
const forms = {
  'a string': ca.cert,
  'a Buffer': Buffer.from(ca.cert),
  'a typed array': new Uint8Array(Buffer.from(ca.cert)),
  'a DataView': new DataView(new Uint8Array(Buffer.from(ca.cert)).buffer),
  'a list': [otherCa.cert, Buffer.from(ca.cert)],
  'a list with an empty string': ['', ca.cert],
  'an empty string': '',
  'a byte-order mark': BOM + ca.cert,
  'joined files with byte-order marks': BOM + otherCa.cert + BOM + ca.cert,
  'a byte-order mark in the middle': `# our authority\n${BOM}${ca.cert}`,
  'CRLF line endings': ca.cert.replaceAll('\n', '\r\n'),
  'CR line endings': ca.cert.replaceAll('\n', '\r'),
  'no line end at the end': ca.cert.trim(),
  'spaces at the ends of lines': ca.cert.replaceAll('\n', '  \n'),
  'indented lines': ca.cert.replace(/^/gm, '  '),
  'an indented body': ca.cert.replace(/^(?=\w)/gm, '  '),
  'one long line': `-----BEGIN CERTIFICATE-----\n${body.join('')}\n-----END CERTIFICATE-----`,
  'no line ends at all': ca.cert.replaceAll('\n', ''),
  'escaped line endings': ca.cert.replaceAll('\n', '\\n'),
  'text around it': openssl('x509', '-in', ca.certFile, '-text').toString(),
  'text in its first line': `ours: ${ca.cert}`,
  'a key before it': ca.key + ca.cert,
  'many others before it': [...tls.rootCertificates.slice(0, 20), ca.cert].join('\n'),
  'a damaged one before it': DAMAGED + ca.cert,
  'a damaged one after it': ca.cert + DAMAGED,
  'half of it': ca.cert.slice(0, ca.cert.length / 2),
  'X509 CERTIFICATE': ca.cert.replaceAll('CERTIFICATE', 'X509 CERTIFICATE'),
  'TRUSTED CERTIFICATE': trusted(),
  'TRUSTED CERTIFICATE for servers': trusted('-addtrust', 'serverAuth'),
  'TRUSTED CERTIFICATE for clients': trusted('-addtrust', 'clientAuth'),
  'TRUSTED CERTIFICATE, not for servers': trusted('-addreject', 'serverAuth'),
  'TRUSTED CERTIFICATE for any use': trusted('-addtrust', 'anyExtendedKeyUsage'),
  'TRUSTED CERTIFICATE for no use': trusted('-addreject', 'anyExtendedKeyUsage'),
  DER: openssl('x509', '-in', ca.certFile, '-outform', 'der'),
  'UTF-16': Buffer.from(BOM + ca.cert, 'utf16le'),
  'the name of a file': ca.certFile,
  'an ArrayBuffer': new Uint8Array(Buffer.from(ca.cert)).buffer,
  'a list in a list': [[ca.cert]],
  'another CA': otherCa.cert,
}

const encrypted = (type, cipher) =>
  createPrivateKey(client.key).export({ type, format: 'pem', cipher, passphrase: 'open' })
const pkcs12 = (...more) =>
  openssl(
    ...['pkcs12', '-export', '-in', client.certFile, '-inkey', client.keyFile, ...more],
    ...(more.includes('-passout') ? [] : ['-passout', 'pass:open']),
  )
const { cert, key } = client
const sec1 = createPrivateKey(key).export({ type: 'sec1', format: 'pem' })
const [pkcs8Encrypted, sec1Encrypted] = ['pkcs8', 'sec1'].map((type) =>
  encrypted(type, 'aes-256-cbc'),
)
const passphrase = 'open'

/** Client identities for a server that requires one. */
const identities = {
  nothing: {},
  strings: { cert, key },
  Buffers: { cert: Buffer.from(cert), key: Buffer.from(key) },
  'one file for both': { cert: key + cert, key: cert + key },
  'byte-order marks': { cert: BOM + cert, key: BOM + key },
  'CRLF line endings': {
    cert: cert.replaceAll('\n', '\r\n'),
    key: key.replaceAll('\n', '\r\n'),
  },
  'a SEC 1 key': { cert, key: sec1 },
  'a key with its curve before it': {
    cert,
    key: openssl('ecparam', '-name', 'prime256v1') + sec1,
  },
  'an encrypted key': { cert, key: pkcs8Encrypted, passphrase },
  'an encrypted SEC 1 key': { cert, key: sec1Encrypted, passphrase },
  'an encrypted key without its passphrase': { cert, key: pkcs8Encrypted },
  'an encrypted SEC 1 key without its passphrase': { cert, key: sec1Encrypted },
  'an encrypted key with another passphrase': { cert, key: pkcs8Encrypted, passphrase: 'shut' },
  'a non-string passphrase': { cert, key: pkcs8Encrypted, passphrase: 7 },
  'a key with a passphrase of its own': { cert, key: [{ pem: pkcs8Encrypted, passphrase }] },
  'a passphrase for all keys': { cert, key: [{ pem: pkcs8Encrypted }], passphrase },
  lists: { cert: [cert], key: [key] },
  'strings, next to a damaged CA': { ca: ca.cert + damaged(otherCa.cert), cert, key },
  'a key in DER': { cert, key: createPrivateKey(key).export({ type: 'pkcs8', format: 'der' }) },
  'a key with escaped line endings': { cert, key: key.replaceAll('\n', '\\n') },
  'the key of another certificate': { cert, key: untrusted.key },
  'a certificate that Redis does not know': { cert: untrusted.cert, key: untrusted.key },
  'PKCS #12': { pfx: pkcs12(), passphrase },
  'PKCS #12 with a CA': { pfx: pkcs12('-certfile', ca.certFile), passphrase },
  'PKCS #12 with a passphrase of its own': { pfx: [{ buf: pkcs12(), passphrase }] },
  'PKCS #12 with triple DES': {
    pfx: pkcs12('-certpbe', 'PBE-SHA1-3DES', '-keypbe', 'PBE-SHA1-3DES'),
    passphrase,
  },
  'PKCS #12 without encryption': {
    pfx: pkcs12('-certpbe', 'NONE', '-keypbe', 'NONE', '-passout', 'pass:'),
  },
  'PKCS #12 without its passphrase': { pfx: pkcs12() },
  'PKCS #12 with another passphrase': { pfx: pkcs12(), passphrase: 'shut' },
  'invalid PKCS #12': { pfx: Buffer.from('certainly') },
}

/** Other options that affect whether a server is trusted. */
const trustOptions = {
  'rejectUnauthorized: false': { rejectUnauthorized: false },
  ...Object.fromEntries(
    [undefined, null, 0, '', true, 'false'].map((value) => [
      `rejectUnauthorized: ${JSON.stringify(value)}`,
      { rejectUnauthorized: value },
    ]),
  ),
  'the name of another host': { ca: ca.cert, servername: 'redis.test' },
  ...(supportsIpServername && {
    'the address in the certificate': { ca: ca.cert, servername: '127.0.0.1' },
  }),
  'another name in the certificate': { ca: ca.cert, servername: 'LOCALHOST' },
  'the server itself as CA': { ca: server.cert, allowPartialTrustChain: false },
  ...(supportsPartialChains && {
    'the server itself, with allowPartialTrustChain': {
      ca: server.cert,
      allowPartialTrustChain: true,
    },
  }),
  'a checkServerIdentity that allows another name': {
    ca: ca.cert,
    servername: 'redis.test',
    checkServerIdentity: () => undefined,
  },
  'a checkServerIdentity that allows nothing': {
    ca: ca.cert,
    checkServerIdentity: () => new Error('not the certificate that we pinned'),
  },
  'a checkServerIdentity, and another CA': {
    ca: otherCa.cert,
    checkServerIdentity: () => undefined,
  },
  'empty lists': { ca: ca.cert, cert: [], key: [], pfx: [], crl: [], ALPNProtocols: [] },
  'empty strings': { ca: ca.cert, cert: '', key: '', ciphers: '', localAddress: '' },
  'an empty list of CAs': { ca: [] },
  'an empty CRL': { ca: ca.cert, crl: '' },
  'a passphrase that is false, and no key': { ca: ca.cert, passphrase: false },
  'default ciphers': { ca: ca.cert, ciphers: tls.DEFAULT_CIPHERS },
  'a protocol that means all versions': { ca: ca.cert, secureProtocol: 'TLS_method' },
  'a protocol that means one version': { ca: ca.cert, secureProtocol: 'TLSv1_2_client_method' },
  'a protocol that is too old': { ca: ca.cert, secureProtocol: 'TLSv1_1_method' },
  'flags against old versions': { ca: ca.cert, secureOptions: constants.SSL_OP_NO_TLSv1 },
  'flags against all versions': {
    ca: ca.cert,
    secureOptions: constants.SSL_OP_NO_TLSv1_2 | constants.SSL_OP_NO_TLSv1_3,
  },
  'old versions of TLS': { ca: ca.cert, minVersion: 'TLSv1', maxVersion: 'TLSv1.1' },
}

let count = 0

async function canLock(port, options) {
  try {
    const locks = distLock({ host: '127.0.0.1', port, tls: options }, { connectTimeout: 5000 })
    return (await locks.acquire(`like-node:${++count}`)).id !== undefined
  } catch (error) {
    assert.match(error.message, /TLS|certificate|alert/, 'it names what is wrong')
    return false
  }
}

const tables = [
  ['the ca option with', forms, (form) => [redis, { ca: form }]],
  ['a client identity with', identities, (identity) => [strict, { ca: ca.cert, ...identity }]],
  ['server verification with', trustOptions, (options) => [redis, options]],
]
for (const [what, table, prepare] of tables) {
  for (const [name, value] of Object.entries(table)) {
    test(`${what} ${name} behaves as in Node`, async () => {
      const [{ tlsPort }, options] = prepare(value)

      const expected = await nodeCanConnect({ host: '127.0.0.1', port: tlsPort, ...options })

      assert.equal(await canLock(tlsPort, options), expected)
    })
  }
}

test('a PKCS #12 file with an unsupported cipher is rejected with that reason', () => {
  const options = { pfx: pkcs12('-certpbe', 'camellia-256-cbc'), passphrase }

  assert.throws(() => distLock({ host: '127.0.0.1', port: strict.tlsPort, tls: options }), {
    message: /`pfx`.*encryption.*AES/,
  })
})

test('checkServerIdentity receives the same arguments as in Node', async () => {
  const received = []
  const checkServerIdentity = (host, { subject, fingerprint256, raw }) => {
    received.push({ host, name: subject.CN, fingerprint256, raw: raw.toString('hex') })
  }
  const options = { ca: ca.cert, checkServerIdentity }
  await nodeCanConnect({ host: '127.0.0.1', port: redis.tlsPort, ...options })

  assert.ok(await canLock(redis.tlsPort, options))

  assert.ok(received.length >= 2)
  for (const one of received) assert.deepEqual(one, received[0])
})

test('checkServerIdentity can follow the chain of a server, as in Node', async () => {
  const chains = []
  const checkServerIdentity = (_, certificate) => {
    const chain = []
    // The last one is its own issuer.
    for (let one = certificate, last; one !== last; one = one.issuerCertificate) {
      last = one
      chain.push(one.subject.CN)
    }
    chains.push(chain)
  }
  const options = { ca: [otherCa.cert, ca.cert], checkServerIdentity }

  assert.ok(await nodeCanConnect({ host: '127.0.0.1', port: redis.tlsPort, ...options }))
  assert.ok(await canLock(redis.tlsPort, options))

  for (const chain of chains) assert.deepEqual(chain, ['server', 'dist-lock test ca'])
})

test('the default CAs are parsed once for all calls of checkServerIdentity', (t) => {
  const { verifyIdentity } = toSource({ host: 'one', tls: { checkServerIdentity() {} } }).settings()
    .tls
  const { mock } = t.mock.method(X509Certificate.prototype, 'checkIssued')
  const lastAuthority = () => {
    verifyIdentity('one', new X509Certificate(server.cert).raw)
    return mock.calls.at(-1).arguments[0]
  }

  assert.ok(lastAuthority() === lastAuthority())
})

test('a checkServerIdentity that throws rejects the server without crashing the process', async () => {
  const checkServerIdentity = () => {
    throw new Error('no such certificate')
  }

  assert.equal(await canLock(redis.tlsPort, { ca: ca.cert, checkServerIdentity }), false)
})

test('checkServerIdentity can reject a server by returning a symbol', async () => {
  const checkServerIdentity = () => Symbol('no such certificate')

  assert.equal(await canLock(redis.tlsPort, { ca: ca.cert, checkServerIdentity }), false)
})

test('NODE_TLS_REJECT_UNAUTHORIZED=0 applies only if rejectUnauthorized is absent', async (t) => {
  const { NODE_TLS_REJECT_UNAUTHORIZED: before = '' } = process.env
  process.env.NODE_TLS_REJECT_UNAUTHORIZED = '0'
  t.after(() => (process.env.NODE_TLS_REJECT_UNAUTHORIZED = before))
  const { tlsPort: port } = redis

  for (const options of [{}, ...[false, undefined, null, 0, '', true].map(rejecting)]) {
    const skipsVerification =
      !('rejectUnauthorized' in options) || options.rejectUnauthorized === false

    assert.equal(await nodeCanConnect({ host: '127.0.0.1', port, ...options }), skipsVerification)
    assert.equal(await canLock(port, options), skipsVerification)
  }
})

function rejecting(value) {
  return { rejectUnauthorized: value }
}
