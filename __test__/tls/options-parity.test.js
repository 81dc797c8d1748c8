'use strict'

// The options of TLS mean what they mean to Node: where Node connects, there is a lock, and where it does not, there
// is none.
//
// Known limits, too rare for docs/limitations.md:
// - Key exchange must use X25519, P-256 or P-384. Keys must be RSA of at least 2048 bits (client keys: 2048,
//   3072 or 4096, with exponent 65537), ECDSA on P-256 or P-384, or Ed25519.
// - Rejected although Node accepts them: SHA-224, SHA-3, ECDSA with SHA-512, RSA-PSS keys, RSA-PSS with a
//   salt length other than the hash length, dates before 1970, SGC as the only usage, critical policy or
//   Netscape extensions, name constraints on anything but hosts and addresses, and an issuer name that is
//   encoded differently in the CA's own certificate.
// - A version 1 or CA:TRUE server certificate needs its direct issuer in `ca`.
// - More lenient than Node: name constraints are not applied to such certificates or to a common name. The
//   key usage of intermediates, the extended key usage and `pathlen` of a certificate in `ca`, and
//   `nsCertType` are not checked. Any certificate in `ca` is a trust anchor unless `allowPartialTrustChain`
//   is false or there is a `pfx`.
// - A replaced global `tls.checkServerIdentity` is not called; it has to be passed as an option.
// - The host name is sent as SNI by default. `servername` must be one host name without a wildcard or port,
//   and its last label must not be numeric.
// - System CAs are read once per process, and are ignored if `tls.setDefaultCACertificates` removed any of
//   Node's. Node's CAs and NODE_TLS_REJECT_UNAUTHORIZED are read when a manager is created or its client
//   changes. Before Node 22.15, NODE_EXTRA_CA_CERTS must be absolute if the program changes its directory.
// - A port that also accepts plain text is reported as having no TLS if the first handshake takes over a
//   second. A silent handshake is retried after 3.5 seconds.

const assert = require('node:assert/strict')
const { execFileSync } = require('node:child_process')
const { constants, createPrivateKey, X509Certificate } = require('node:crypto')
const { after, before, test } = require('node:test')
const tls = require('node:tls')

const distLock = require('../..')
const { toSource } = require('../../lib/config/source.js')
const { certificates } = require('../support/certificates.js')
const { startRedis } = require('../support/redis.js')
const { nodeCanConnect, supportsPartialChains, supportsIpServername } = require('../support/tls.js')

const { ca, otherCa, client, server, stranger } = certificates()

let redis // its certificate is for 127.0.0.1
let strict // asks for a certificate
const starting = ['no', 'yes'].map((authClients) =>
  startRedis({ after }, { tls: { certificate: server, authClients } }),
)
before(async () => ([redis, strict] = await Promise.all(starting)))

const openssl = (...args) => execFileSync('openssl', args, { stdio: ['ignore', 'pipe', 'ignore'] })
const trusted = (...uses) => openssl('x509', '-in', ca.certFile, '-trustout', ...uses).toString()

const body = ca.cert.split('\n').slice(1, -2)
/** It looks whole, but its parts do not fit into it. */
const damaged = (pem) => pem.replace(/^(MII...)...../m, '$1/////')
const DAMAGED = '-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n'
const MARK = '\uFEFF'

/** The same authority, in all the forms in which people have it. */
const forms = {
  'a text': ca.cert,
  'a Buffer': Buffer.from(ca.cert),
  'a typed array': new Uint8Array(Buffer.from(ca.cert)),
  'a view of data': new DataView(new Uint8Array(Buffer.from(ca.cert)).buffer),
  'a list': [otherCa.cert, Buffer.from(ca.cert)],
  'a list with an empty text': ['', ca.cert],
  'an empty text': '',
  'a byte-order mark': MARK + ca.cert,
  'joined files with byte-order marks': MARK + otherCa.cert + MARK + ca.cert,
  'a byte-order mark in the middle': `# our authority\n${MARK}${ca.cert}`,
  'line ends of Windows': ca.cert.replaceAll('\n', '\r\n'),
  'line ends of old Macs': ca.cert.replaceAll('\n', '\r'),
  'no line end at the end': ca.cert.trim(),
  'spaces at the ends of lines': ca.cert.replaceAll('\n', '  \n'),
  'indented lines': ca.cert.replace(/^/gm, '  '),
  'an indented body': ca.cert.replace(/^(?=\w)/gm, '  '),
  'one long line': `-----BEGIN CERTIFICATE-----\n${body.join('')}\n-----END CERTIFICATE-----`,
  'no line ends at all': ca.cert.replaceAll('\n', ''),
  'line ends that are characters': ca.cert.replaceAll('\n', '\\n'),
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
  DER: openssl('x509', '-in', ca.certFile, '-outform', 'der'),
  'UTF-16': Buffer.from(MARK + ca.cert, 'utf16le'),
  'the name of a file': ca.certFile,
  'an ArrayBuffer': new Uint8Array(Buffer.from(ca.cert)).buffer,
  'a list in a list': [[ca.cert]],
  'another authority': otherCa.cert,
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

/** Ways to say who we are, for a server that wants to know. */
const identities = {
  nothing: {},
  texts: { cert, key },
  Buffers: { cert: Buffer.from(cert), key: Buffer.from(key) },
  'one file for both': { cert: key + cert, key: cert + key },
  'byte-order marks': { cert: MARK + cert, key: MARK + key },
  'line ends of Windows': {
    cert: cert.replaceAll('\n', '\r\n'),
    key: key.replaceAll('\n', '\r\n'),
  },
  'a key of SEC 1': { cert, key: sec1 },
  'a key with its curve before it': {
    cert,
    key: openssl('ecparam', '-name', 'prime256v1') + sec1,
  },
  'an encrypted key': { cert, key: pkcs8Encrypted, passphrase },
  'an encrypted key of SEC 1': { cert, key: sec1Encrypted, passphrase },
  'an encrypted key without its passphrase': { cert, key: pkcs8Encrypted },
  'an encrypted key of SEC 1 without its passphrase': { cert, key: sec1Encrypted },
  'an encrypted key with another passphrase': { cert, key: pkcs8Encrypted, passphrase: 'shut' },
  'a passphrase that is no text': { cert, key: pkcs8Encrypted, passphrase: 7 },
  'a key with a passphrase of its own': { cert, key: [{ pem: pkcs8Encrypted, passphrase }] },
  'a passphrase for all keys': { cert, key: [{ pem: pkcs8Encrypted }], passphrase },
  lists: { cert: [cert], key: [key] },
  'texts, beside a damaged authority': { ca: ca.cert + damaged(otherCa.cert), cert, key },
  'a key in DER': { cert, key: createPrivateKey(key).export({ type: 'pkcs8', format: 'der' }) },
  'a key whose line ends are characters': { cert, key: key.replaceAll('\n', '\\n') },
  'the key of another certificate': { cert, key: stranger.key },
  'a certificate that Redis does not know': { cert: stranger.cert, key: stranger.key },
  'PKCS #12': { pfx: pkcs12(), passphrase },
  'PKCS #12 with an authority': { pfx: pkcs12('-certfile', ca.certFile), passphrase },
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
  'PKCS #12 that is none': { pfx: Buffer.from('certainly') },
}

/** What else decides whether a server is trusted. */
const others = {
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
  'the server itself as authority': { ca: server.cert, allowPartialTrustChain: false },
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
  'a checkServerIdentity, and another authority': {
    ca: otherCa.cert,
    checkServerIdentity: () => undefined,
  },
  'empty lists': { ca: ca.cert, cert: [], key: [], pfx: [], crl: [], ALPNProtocols: [] },
  'empty texts': { ca: ca.cert, cert: '', key: '', ciphers: '', localAddress: '' },
  'an empty list of authorities': { ca: [] },
  'an empty text of revocations': { ca: ca.cert, crl: '' },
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

async function givesLock(port, options) {
  try {
    const locks = distLock({ host: '127.0.0.1', port, tls: options }, { connectTimeout: 5000 })
    return (await locks.acquire(`like-node:${++count}`)).id !== undefined
  } catch (error) {
    assert.match(error.message, /TLS|certificate|alert/, 'it names what is wrong')
    return false
  }
}

const tables = [
  ['the option ca as', forms, (form) => [redis, { ca: form }]],
  ['an identity as', identities, (identity) => [strict, { ca: ca.cert, ...identity }]],
  ['trust with', others, (options) => [redis, options]],
]
for (const [what, table, prepare] of tables) {
  for (const [name, value] of Object.entries(table)) {
    test(`${what} ${name} means what it means to Node`, async () => {
      const [{ tlsPort }, options] = prepare(value)

      const expected = await nodeCanConnect({ host: '127.0.0.1', port: tlsPort, ...options })

      assert.equal(await givesLock(tlsPort, options), expected)
    })
  }
}

test('a PKCS #12 file with a rare encryption is refused for that', () => {
  const options = { pfx: pkcs12('-certpbe', 'camellia-256-cbc'), passphrase }

  assert.throws(() => distLock({ host: '127.0.0.1', port: strict.tlsPort, tls: options }), {
    message:
      'The TLS option `pfx` cannot be used: its encryption is not supported; export it again, with AES',
  })
})

test('checkServerIdentity gets what Node passes to it', async () => {
  const asked = []
  const checkServerIdentity = (host, { subject, fingerprint256, raw }) => {
    asked.push({ host, name: subject.CN, fingerprint256, raw: raw.toString('hex') })
  }
  const options = { ca: ca.cert, checkServerIdentity }
  await nodeCanConnect({ host: '127.0.0.1', port: redis.tlsPort, ...options })

  assert.ok(await givesLock(redis.tlsPort, options))

  assert.ok(asked.length >= 2)
  for (const one of asked) assert.deepEqual(one, asked[0])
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
  assert.ok(await givesLock(redis.tlsPort, options))

  for (const chain of chains) assert.deepEqual(chain, ['server', 'dist-lock test ca'])
})

test('the default authorities are parsed once for all calls of checkServerIdentity', (t) => {
  const { judge } = toSource({ host: 'one', tls: { checkServerIdentity() {} } }).settings().tls
  const { mock } = t.mock.method(X509Certificate.prototype, 'checkIssued')
  const lastAuthority = () => {
    judge('one', new X509Certificate(server.cert).raw)
    return mock.calls.at(-1).arguments[0]
  }

  assert.ok(lastAuthority() === lastAuthority())
})

test('a checkServerIdentity that throws refuses the server, and does not end the program', async () => {
  const checkServerIdentity = () => {
    throw new Error('no such certificate')
  }

  assert.equal(await givesLock(redis.tlsPort, { ca: ca.cert, checkServerIdentity }), false)
})

test('a checkServerIdentity may refuse with a symbol', async () => {
  const checkServerIdentity = () => Symbol('no such certificate')

  assert.equal(await givesLock(redis.tlsPort, { ca: ca.cert, checkServerIdentity }), false)
})

test('with NODE_TLS_REJECT_UNAUTHORIZED=0, only who does not mention rejectUnauthorized trusts anybody', async (t) => {
  const { NODE_TLS_REJECT_UNAUTHORIZED: before = '' } = process.env
  process.env.NODE_TLS_REJECT_UNAUTHORIZED = '0'
  t.after(() => (process.env.NODE_TLS_REJECT_UNAUTHORIZED = before))
  const { tlsPort: port } = redis

  for (const options of [{}, ...[false, undefined, null, 0, '', true].map(rejecting)]) {
    const isAnybodyTrusted =
      !('rejectUnauthorized' in options) || options.rejectUnauthorized === false

    assert.equal(await nodeCanConnect({ host: '127.0.0.1', port, ...options }), isAnybodyTrusted)
    assert.equal(await givesLock(port, options), isAnybodyTrusted)
  }
})

function rejecting(value) {
  return { rejectUnauthorized: value }
}
