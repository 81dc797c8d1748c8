'use strict'

// A server is trusted if Node trusts it, whatever its certificate looks like.

const assert = require('node:assert/strict')
const { execFileSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { after, test } = require('node:test')

const distLock = require('../..')
const { issue } = require('../support/certificates.js')
const { sharedRedis } = require('../support/redis.js')
const { nodeCanConnect, supportsPartialChains, startTlsProxy } = require('../support/tls.js')

const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-tls-'))
after(() => fs.rmSync(dir, { recursive: true, force: true }))

const redis = sharedRedis()

const AUTHORITY = ['basicConstraints=critical,CA:TRUE']
const HERE = 'subjectAltName=IP:127.0.0.1'

const root = issue(dir, 'root', { extensions: AUTHORITY })
const between = issue(dir, 'between', { by: root, extensions: AUTHORITY })
const last = issue(dir, 'last', { by: between, extensions: AUTHORITY })
const namesake = issue(dir, 'namesake', { subject: '/CN=root', extensions: AUTHORITY })
const old = issue(dir, 'old')
const again = ['x509', '-in', root.certFile, '-signkey', root.keyFile]
const expired = execFileSync('openssl', [...again, '-days', '-1'], { stdio: 'pipe' }).toString()
const simple = issue(dir, 'simple', { extensions: ['basicConstraints=CA:FALSE', HERE] })
const signer = issue(dir, 'signer', { extensions: [...AUTHORITY, 'keyUsage=cRLSign', HERE] })

/** A server with a certificate that `by` has signed; `shows` more of them; and what a client passes. */
const of = (by, extensions = [HERE], { shows = [], ca = root.cert, ...more } = {}) => ({
  ...{ by, extensions, shows, ca, ...more },
})
const named = (name, host, subject) => of(root, [name], { servername: host, subject })

const servers = {
  'signed by a root': of(root),
  'signed by a root whose certificate was renewed': of(root, [HERE], { ca: [expired, root.cert] }),
  'signed by a root whose certificate has expired': of(root, [HERE], { ca: expired }),
  'signed by an authority between that it shows': of(between, [HERE], { shows: [between] }),
  'signed by an authority between that it does not show': of(between),
  'signed by an authority between that is given, too': of(between, [HERE], {
    ca: [root.cert, between.cert],
  }),
  'signed by an authority between that alone is given, which will not do': of(between, [HERE], {
    ca: between.cert,
    allowPartialTrustChain: false,
  }),
  ...(supportsPartialChains && {
    'signed by an authority between that alone is given, which will do': of(between, [HERE], {
      ca: between.cert,
      allowPartialTrustChain: true,
    }),
  }),
  'with a long chain': of(last, [HERE], { shows: [last, between] }),
  'with a long chain in disorder': of(last, [HERE], { shows: [between, last, root] }),
  'signed by a namesake': of(namesake),
  'signed by an authority of version 1': of(old, [HERE], { ca: old.cert }),
  'signed by who is no authority': of(simple, [HERE], { ca: simple.cert }),
  'signed by who may not sign': of(signer, [HERE], { ca: signer.cert }),

  'with a self-signed certificate': { self: simple, ca: simple.cert },
  'with the certificate of an authority': { self: signer, ca: signer.cert },
  'with a self-signed certificate that is not given': { self: simple, ca: root.cert },

  'of version 1 of X.509, with its common name': {
    ...of(root, [], { subject: '/O=Redis Test/CN=redis.test', servername: 'redis.test' }),
    extensions: undefined,
  },
  'of version 1 of X.509, with another common name': {
    ...of(root, [], { subject: '/CN=valkey.test', servername: 'redis.test' }),
    extensions: undefined,
  },
  'of version 1 of X.509, signed by a namesake': {
    ...of(namesake, [], { subject: '/CN=redis.test', servername: 'redis.test' }),
    extensions: undefined,
  },
  'with a common name alone': named('keyUsage=digitalSignature', 'redis.test', '/CN=redis.test'),
  'with a common name that does not count': named(
    'subjectAltName=DNS:a.test',
    'b.test',
    '/CN=b.test',
  ),
  'with a common name beside an address': named(HERE, 'redis.test', '/CN=redis.test'),
  'with an address as common name': of(root, ['keyUsage=digitalSignature'], {
    subject: '/CN=127.0.0.1',
  }),
  'with an address as DNS name': of(root, ['subjectAltName=DNS:127.0.0.1']),
  'for all names of a domain': named('subjectAltName=DNS:*.redis.test', 'one.redis.test'),
  'for all names of a domain, but not below them': named(
    'subjectAltName=DNS:*.redis.test',
    'a.b.redis.test',
  ),
  'for all names of a top-level domain': named('subjectAltName=DNS:*.test', 'redis.test'),
  'for a part of a name': named('subjectAltName=DNS:r*.redis.test', 'red.redis.test'),
  'for a name in capitals': named('subjectAltName=DNS:REDIS.test', 'redis.TEST'),

  'with a certificate for servers': of(root, [HERE, 'extendedKeyUsage=serverAuth']),
  'with a certificate for clients': of(root, [HERE, 'extendedKeyUsage=clientAuth']),
  'with a certificate for anything': of(root, [HERE, 'extendedKeyUsage=anyExtendedKeyUsage']),
  'with a certificate for signatures': of(root, [HERE, 'keyUsage=digitalSignature']),
  'with a certificate for lists of revoked ones': of(root, [HERE, 'keyUsage=cRLSign']),
  'with an RSA key': of(root, [HERE], { key: ['-newkey', 'rsa:2048'] }),
  'with an Ed25519 key': of(root, [HERE], { key: ['-newkey', 'ed25519'] }),
}

let count = 0

for (const [what, { self, shows = [], by, extensions, subject, key, ...options }] of Object.entries(
  servers,
)) {
  test(`a server ${what} gives locks if it answers Node`, async (t) => {
    const shown = self ?? issue(dir, `server-${++count}`, { by, extensions, subject, key })
    const cert = [shown, ...shows].map((one) => one.cert).join('')

    for (const maxVersion of ['TLSv1.2', 'TLSv1.3']) {
      const address = await startTlsProxy(t, redis, { cert, key: shown.key, maxVersion })
      const expected = await nodeCanConnect({ ...address, ...options })
      const locks = distLock({ ...address, tls: options }, { connectTimeout: 5000 })
      const outcome = await locks.acquire(`${what}, ${maxVersion}`).catch((error) => error)

      const seen = outcome instanceof Error ? outcome.message : 'a lock'
      assert.equal(seen === 'a lock', expected, seen)
      if (!expected) assert.match(seen, /^cannot trust Redis: .*certificate|alert HandshakeFailure/)
    }
  })
}

test('an authority that another has signed is enough as `ca`, though not for Node', async (t) => {
  const server = issue(dir, 'signed-between', { by: between, extensions: [HERE] })
  const address = await startTlsProxy(t, redis, { cert: server.cert, key: server.key })

  for (const ca of [between.cert, [namesake.cert, between.cert]]) {
    const locks = distLock({ ...address, tls: { ca } })

    assert.equal(await (await locks.acquire('between')).release(), true)
  }
})

test('authorities beside the certificate in a PKCS #12 file are trusted as in Node', async (t) => {
  const server = issue(dir, 'signed-beside', { by: between, extensions: [HERE] })
  const client = issue(dir, 'client', { by: between, extensions: ['extendedKeyUsage=clientAuth'] })
  const file = path.join(dir, 'client.p12')
  const inputs = ['-in', client.certFile, '-inkey', client.keyFile, '-certfile', between.certFile]
  execFileSync('openssl', ['pkcs12', '-export', ...inputs, '-passout', 'pass:', '-out', file])
  const address = await startTlsProxy(t, redis, { cert: server.cert, key: server.key })
  const tls = { pfx: fs.readFileSync(file) }
  assert.equal(await nodeCanConnect({ ...address, ...tls }), false)

  await assert.rejects(distLock({ ...address, tls }).acquire('beside'), /is not trusted/)
})
