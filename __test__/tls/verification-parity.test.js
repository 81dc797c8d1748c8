'use strict'

// For any kind of certificate, a server is trusted exactly when Node trusts it.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { after, test } = require('node:test')

const distLock = require('../..')
const { EXPIRED, issue, openssl } = require('../support/certificates.js')
const { sharedRedis } = require('../support/redis.js')
const { nodeCanConnect, supportsPartialChains, startTlsProxy } = require('../support/tls.js')

const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-tls-'))
after(() => fs.rmSync(dir, { recursive: true, force: true }))

const redis = sharedRedis()

const CA_EXTENSIONS = ['basicConstraints=critical,CA:TRUE']
const LOCAL_SAN = 'subjectAltName=IP:127.0.0.1'

const root = issue(dir, 'root', { extensions: CA_EXTENSIONS })
const intermediate = issue(dir, 'between', { by: root, extensions: CA_EXTENSIONS })
const last = issue(dir, 'last', { by: intermediate, extensions: CA_EXTENSIONS })
const impostor = issue(dir, 'namesake', { subject: '/CN=root', extensions: CA_EXTENSIONS })
const old = issue(dir, 'old')
const expired = issue(dir, 'expired', {
  subject: '/CN=root',
  key: ['-key', root.keyFile],
  extensions: CA_EXTENSIONS,
  validity: EXPIRED,
}).cert
const simple = issue(dir, 'simple', { extensions: ['basicConstraints=CA:FALSE', LOCAL_SAN] })
const signer = issue(dir, 'signer', {
  extensions: [...CA_EXTENSIONS, 'keyUsage=cRLSign', LOCAL_SAN],
})

/**
 * Describes a server whose certificate is signed by `by` and that also presents `shows`, plus the client's
 * options.
 */
const of = (by, extensions = [LOCAL_SAN], { shows = [], ca = root.cert, ...more } = {}) => ({
  ...{ by, extensions, shows, ca, ...more },
})
const named = (name, host, subject) => of(root, [name], { servername: host, subject })

const servers = {
  'signed by a root': of(root),
  'signed by a root whose certificate was renewed': of(root, [LOCAL_SAN], {
    ca: [expired, root.cert],
  }),
  'signed by a root whose certificate has expired': of(root, [LOCAL_SAN], { ca: expired }),
  'signed by an intermediate that it presents': of(intermediate, [LOCAL_SAN], {
    shows: [intermediate],
  }),
  'signed by an intermediate that it does not present': of(intermediate),
  'signed by an intermediate that is also in `ca`': of(intermediate, [LOCAL_SAN], {
    ca: [root.cert, intermediate.cert],
  }),
  'signed by the only intermediate in `ca`, without partial chains': of(intermediate, [LOCAL_SAN], {
    ca: intermediate.cert,
    allowPartialTrustChain: false,
  }),
  ...(supportsPartialChains && {
    'signed by the only intermediate in `ca`, with partial chains': of(intermediate, [LOCAL_SAN], {
      ca: intermediate.cert,
      allowPartialTrustChain: true,
    }),
  }),
  'with a long chain': of(last, [LOCAL_SAN], { shows: [last, intermediate] }),
  'with a long chain out of order': of(last, [LOCAL_SAN], { shows: [intermediate, last, root] }),
  'signed by another CA with the same name': of(impostor),
  'signed by an X.509 v1 CA': of(old, [LOCAL_SAN], { ca: old.cert }),
  'signed by a certificate that is not a CA': of(simple, [LOCAL_SAN], { ca: simple.cert }),
  'signed by a CA without keyCertSign': of(signer, [LOCAL_SAN], { ca: signer.cert }),

  'with a self-signed certificate': { self: simple, ca: simple.cert },
  'with a CA certificate': { self: signer, ca: signer.cert },
  'with a self-signed certificate that is not given': { self: simple, ca: root.cert },

  'with an X.509 v1 certificate and its common name': {
    ...of(root, [], { subject: '/O=Redis Test/CN=redis.test', servername: 'redis.test' }),
    extensions: undefined,
  },
  'with an X.509 v1 certificate and another common name': {
    ...of(root, [], { subject: '/CN=valkey.test', servername: 'redis.test' }),
    extensions: undefined,
  },
  'with an X.509 v1 certificate from another CA with the same name': {
    ...of(impostor, [], { subject: '/CN=redis.test', servername: 'redis.test' }),
    extensions: undefined,
  },
  'with a common name alone': named('keyUsage=digitalSignature', 'redis.test', '/CN=redis.test'),
  'with a common name that does not count': named(
    'subjectAltName=DNS:a.test',
    'b.test',
    '/CN=b.test',
  ),
  'with a common name beside an address': named(LOCAL_SAN, 'redis.test', '/CN=redis.test'),
  'with an address as common name': of(root, ['keyUsage=digitalSignature'], {
    subject: '/CN=127.0.0.1',
  }),
  'with an address as DNS name': of(root, ['subjectAltName=DNS:127.0.0.1']),
  'with a wildcard name': named('subjectAltName=DNS:*.redis.test', 'one.redis.test'),
  'with a wildcard name one level too high': named(
    'subjectAltName=DNS:*.redis.test',
    'a.b.redis.test',
  ),
  'with a wildcard for a top-level domain': named('subjectAltName=DNS:*.test', 'redis.test'),
  'with a partial wildcard': named('subjectAltName=DNS:r*.redis.test', 'red.redis.test'),
  'with an upper-case name': named('subjectAltName=DNS:REDIS.test', 'redis.TEST'),

  'with a certificate for servers': of(root, [LOCAL_SAN, 'extendedKeyUsage=serverAuth']),
  'with a certificate for clients': of(root, [LOCAL_SAN, 'extendedKeyUsage=clientAuth']),
  'with a certificate for anything': of(root, [LOCAL_SAN, 'extendedKeyUsage=anyExtendedKeyUsage']),
  'with a certificate for signatures': of(root, [LOCAL_SAN, 'keyUsage=digitalSignature']),
  'with a certificate for signing CRLs': of(root, [LOCAL_SAN, 'keyUsage=cRLSign']),
  'with an RSA key': of(root, [LOCAL_SAN], { key: ['-newkey', 'rsa:2048'] }),
  'with an Ed25519 key': of(root, [LOCAL_SAN], { key: ['-newkey', 'ed25519'] }),
}

let count = 0

for (const [what, { self, shows = [], by, extensions, subject, key, ...options }] of Object.entries(
  servers,
)) {
  test(`a server ${what} is trusted exactly when Node trusts it`, async (t) => {
    const shown = self ?? issue(dir, `server-${++count}`, { by, extensions, subject, key })
    const cert = [shown, ...shows].map((one) => one.cert).join('')

    for (const maxVersion of ['TLSv1.2', 'TLSv1.3']) {
      const address = await startTlsProxy(t, redis, { cert, key: shown.key, maxVersion })
      const expected = await nodeCanConnect({ ...address, ...options })
      const locks = distLock({ ...address, tls: options }, { connectTimeout: 5000 })
      const outcome = await locks.acquire(`${what}, ${maxVersion}`).catch((error) => error)

      const seen = outcome instanceof Error ? outcome.message : 'a lock'
      assert.equal(seen === 'a lock', expected, seen)
      if (!expected) assert.match(seen, /certificate|alert HandshakeFailure/)
    }
  })
}

test('unlike in Node, an intermediate CA is sufficient as `ca`', async (t) => {
  const server = issue(dir, 'signed-between', { by: intermediate, extensions: [LOCAL_SAN] })
  const address = await startTlsProxy(t, redis, { cert: server.cert, key: server.key })

  for (const ca of [intermediate.cert, [impostor.cert, intermediate.cert]]) {
    const locks = distLock({ ...address, tls: { ca } })

    assert.equal(await (await locks.acquire('between')).release(), true)
  }
})

test('CAs bundled in a PKCS #12 file are trusted as in Node', async (t) => {
  const server = issue(dir, 'signed-beside', { by: intermediate, extensions: [LOCAL_SAN] })
  const client = issue(dir, 'client', {
    by: intermediate,
    extensions: ['extendedKeyUsage=clientAuth'],
  })
  const file = path.join(dir, 'client.p12')
  const inputs = [
    '-in',
    client.certFile,
    '-inkey',
    client.keyFile,
    '-certfile',
    intermediate.certFile,
  ]
  openssl('pkcs12', '-export', ...inputs, '-passout', 'pass:', '-out', file)
  const address = await startTlsProxy(t, redis, { cert: server.cert, key: server.key })
  const tls = { pfx: fs.readFileSync(file) }
  assert.equal(await nodeCanConnect({ ...address, ...tls }), false)

  await assert.rejects(distLock({ ...address, tls }).acquire('beside'), /not trusted/)
})
