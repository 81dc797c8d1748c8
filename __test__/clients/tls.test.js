'use strict'

// A client's TLS options are either honoured or rejected by name.

const assert = require('node:assert/strict')
const { test, before, after } = require('node:test')
const { createPrivateKey } = require('node:crypto')
const distLock = require('../../index.js')
const { toSource } = require('../../lib/config/source.js')
const { clientKinds } = require('../support/clients.js')
const { startRedis, certificates } = require('../support/redis.js')

const { ca, otherCa, client: identity, untrusted, server, named, x509v1 } = certificates()

let redis // Has a certificate for localhost and its addresses.
let strict // Also requires a client certificate.
let otherName // Has a certificate for another name.
const starting = [
  startRedis({ after }, { tls: { certificate: server } }),
  startRedis({ after }, { tls: { certificate: server, authClients: 'yes' } }),
  startRedis({ after }, { tls: { certificate: named } }),
]
before(async () => ([redis, strict, otherName] = await Promise.all(starting)))

const address = ({ tlsPort }) => ({ host: '127.0.0.1', port: tlsPort })

let count = 0

async function assertLocks(server, source) {
  const resource = `tls:${++count}`
  const lock = await distLock(source).acquire(resource, { timeout: 10000 })
  assert.equal(await server.command('HGET', lock.key, 'id'), lock.id)
}

/** Asserts that acquiring fails with a LockError and writes no key. */
async function assertNeverLocks(server, source) {
  const resource = `tls:${++count}`
  const locks = distLock(source, { connectTimeout: 200 })
  await assert.rejects(locks.acquire(resource), distLock.LockError)
  assert.equal(await server.command('EXISTS', `lock:${resource}`), 0)
}

/** Returns the object in which a client stores its TLS options. */
const tlsOptionsOf = ({ options }) => (options.socket?.tls ? options.socket : options.tls)

for (const kind of clientKinds.filter((kind) => kind.has('tls'))) {
  const { name } = kind
  const open = (t, server, tls) => {
    // Connect lazily where possible, because some clients throw if the CA is wrong.
    const client = kind.open(t, { ...address(server), tls, lazyConnect: true })
    client.on('error', () => {})
    return client
  }

  test(`${name}: the client's CA is trusted`, async (t) => {
    await assertLocks(redis, open(t, redis, { ca: ca.cert }))
  })

  test(`${name}: locking fails without the right CA`, async (t) => {
    await Promise.all([
      assertNeverLocks(redis, open(t, redis, { ca: otherCa.cert })),
      assertNeverLocks(redis, open(t, redis, {})),
    ])
  })

  test(`${name}: rejectUnauthorized: false is honoured`, async (t) => {
    await assertLocks(redis, open(t, redis, { rejectUnauthorized: false }))
    await assertLocks(otherName, open(t, otherName, { rejectUnauthorized: false }))
  })

  test(`${name}: the client certificate is presented to a server that requires one`, async (t) => {
    const { cert, key } = identity
    await assertLocks(strict, open(t, strict, { ca: ca.cert, cert, key }))
  })

  test(`${name}: locking fails without a client certificate that the server accepts`, async (t) => {
    const { cert, key } = untrusted
    await Promise.all([
      assertNeverLocks(strict, open(t, strict, { ca: ca.cert })),
      assertNeverLocks(strict, open(t, strict, { ca: ca.cert, cert, key })),
    ])
  })

  test(`${name}: the certificate is verified against \`servername\``, async (t) => {
    await assertLocks(otherName, open(t, otherName, { ca: ca.cert, servername: 'redis.test' }))
    await Promise.all([
      assertNeverLocks(otherName, open(t, otherName, { ca: ca.cert })),
      assertNeverLocks(redis, open(t, redis, { ca: ca.cert, servername: 'redis.test' })),
    ])
  })

  test(`${name}: TLS options are read unchanged, and the settings object is reused`, (t) => {
    const { cert, key } = identity
    const tls = { ca: [Buffer.from(ca.cert), otherCa.cert], cert, key: Buffer.from(key) }
    const source = toSource(open(t, redis, { ...tls, servername: 'redis.test' }))

    assert.deepEqual(
      { ...source.settings().tls },
      {
        ca: [ca.cert, otherCa.cert],
        partialChain: true,
        cert,
        key,
        servername: 'redis.test',
        rejectUnauthorized: true,
      },
    )
    assert.equal(source.settings(), source.settings())
    assert.doesNotMatch(require('node:util').inspect(source.settings(), { depth: 9 }), /PRIVATE/)
  })

  test(`${name}: a certificate that is replaced in the options is tracked`, (t) => {
    const client = open(t, redis, { ca: otherCa.cert })
    const source = toSource(client)
    assert.deepEqual(source.settings().tls.ca, [otherCa.cert])

    const list = (tlsOptionsOf(client).ca = [ca.cert])

    assert.deepEqual(source.settings().tls.ca, [ca.cert])
    assert.equal(source.settings(), source.settings())

    list[0] = otherCa.cert

    assert.deepEqual(source.settings().tls.ca, [otherCa.cert])
    assert.equal(source.settings(), source.settings())
  })

  test(`${name}: the settings object is reused if the TLS options have inherited properties`, (t) => {
    const client = open(t, redis, { ca: ca.cert })
    Object.setPrototypeOf(tlsOptionsOf(client), { servername: 'redis.test' })
    const source = toSource(client)

    assert.equal(source.settings(), source.settings())
    assert.equal(source.settings().tls.servername, undefined, 'as in Node')
  })

  test(`${name}: an unsupported TLS option is rejected by name`, (t) => {
    const client = open(t, redis, { ca: ca.cert, ciphers: 'ECDHE-ECDSA-AES128-GCM-SHA256' })
    const listeners = client.listenerCount('error')

    assert.throws(() => toSource(client), {
      name: 'TypeError',
      message: /`ciphers`.*`minVersion`/,
    })
    assert.equal(client.listenerCount('error'), listeners, 'no listener was added')
  })
}

for (const name of ['ioredis-4', 'ioredis-5', 'ioredis-6']) {
  if (!clientKinds.some((kind) => kind.name === name)) continue

  test(`${name}: a TLS profile resolves to its CAs wherever it is specified`, () => {
    const Redis = require(name)
    // Make the profile trust the test CA.
    const profiles = require(`${name}/built/constants/TLSProfiles`).default
    profiles.RedisCloudFixed = { ca: ca.cert }
    const node = { host: 'localhost', port: 7000 }
    const options = { lazyConnect: true }
    const inCluster = (node, tls) =>
      new Redis.Cluster([node], { ...options, redisOptions: { ...options, tls } })
    const sentinels = { ...options, sentinels: [node], name: 'main' }
    const { cert, key } = identity

    const tls = 'RedisCloudFixed'
    const all = [
      new Redis({ ...options, ...node, tls }),
      inCluster(node, tls),
      inCluster(node, { profile: tls, cert, key }),
      inCluster({ ...node, tls }),
      new Redis({ ...sentinels, tls, enableTLSForSentinelMode: true }),
    ]
    const sentinelClient = new Redis({ ...sentinels, sentinelTLS: tls })

    for (const client of all) {
      assert.deepEqual(toSource(client).settings().tls.ca, [ca.cert])
      assert.equal(toSource(client).settings(), toSource(client).settings())
    }
    assert.equal(toSource(all[2]).settings().tls.cert, cert)
    assert.deepEqual(toSource(sentinelClient).settings().sentinels.tls.ca, [ca.cert])
    assert.equal(toSource(sentinelClient).settings(), toSource(sentinelClient).settings())
  })
}

for (const name of ['redis-3.1', 'redis-5', 'redis-6', 'ioredis-4', 'ioredis-5']) {
  const kind = clientKinds.find((kind) => kind.name === name)
  if (!kind) continue

  test(`${name}: rediss: in its URL means TLS`, async (t) => {
    const url = `rediss://localhost:${redis.tlsPort}`
    const client = kind.open(t, { url, lazyConnect: true })
    client.on('error', () => {})

    assert.equal(toSource(client).settings().tls.rejectUnauthorized, true)
    await assertNeverLocks(redis, client)
  })
}

test('ioredis-5: a certificate that is replaced in `sentinelTLS` is tracked', () => {
  const Redis = require('ioredis-5')
  const sentinelTLS = { ca: otherCa.cert }
  const sentinels = [{ host: 'localhost', port: 26379 }]
  const client = new Redis({ sentinels, name: 'main', sentinelTLS, lazyConnect: true })
  const source = toSource(client)
  assert.deepEqual(source.settings().sentinels.tls.ca, [otherCa.cert])

  client.options.sentinelTLS.ca = ca.cert

  assert.deepEqual(source.settings().sentinels.tls.ca, [ca.cert])
  assert.equal(source.settings(), source.settings())
})

const tlsOf = (tls) => toSource({ host: 'h', tls }).settings().tls

test('a certificate that is replaced in a settings object applies to the next manager', () => {
  const tls = { ca: otherCa.cert }
  assert.deepEqual(tlsOf(tls).ca, [otherCa.cert])

  tls.ca = [ca.cert]
  assert.deepEqual(tlsOf(tls).ca, [ca.cert])

  tls.ca.push(otherCa.cert)
  assert.deepEqual(tlsOf(tls).ca, [ca.cert, otherCa.cert])
})

test('a settings object accepts TLS options, and a URL uses the defaults', async () => {
  await assertLocks(redis, { ...address(redis), tls: { ca: ca.cert } })
  await assertNeverLocks(redis, { ...address(redis), tls: true })
  await assertNeverLocks(redis, `rediss://localhost:${redis.tlsPort}`)
})

test('with rejectUnauthorized: false, even an unparsable certificate is accepted', async (t) => {
  const redis = await startRedis(t, { tls: { certificate: x509v1 } })

  await assertLocks(redis, { ...address(redis), tls: { rejectUnauthorized: false } })
})

test('an encrypted key is decrypted with its passphrase', () => {
  const key = createPrivateKey(identity.key).export({
    ...{ type: 'pkcs8', format: 'pem', cipher: 'aes-256-cbc', passphrase: 'open sesame' },
  })
  const plain = createPrivateKey(identity.key).export({ type: 'pkcs8', format: 'pem' })

  assert.equal(tlsOf({ cert: identity.cert, key, passphrase: 'open sesame' }).key, plain)
  assert.equal(
    tlsOf({ cert: identity.cert, key: [{ pem: key, passphrase: 'open sesame' }] }).key,
    plain,
  )
  assert.throws(
    () => tlsOf({ cert: identity.cert, key, passphrase: 'swordfish' }),
    (error) => {
      assert.match(error.message, /`key`.*decrypt/)
      assert.doesNotMatch(error.message, /swordfish|sesame/)
      return error instanceof TypeError
    },
  )
})

test('minVersion and maxVersion restrict the TLS versions', () => {
  assert.equal(tlsOf({ minVersion: 'TLSv1.3' }).minVersion, 'TLSv1.3')
  assert.equal(tlsOf({ maxVersion: 'TLSv1.2' }).maxVersion, 'TLSv1.2')
  assert.deepEqual(Object.keys(tlsOf({ minVersion: 'TLSv1', ca: ca.cert })), [
    'ca',
    'partialChain',
    'rejectUnauthorized',
  ])
  for (const maxVersion of ['TLSv1.1', 'SSLv3', 7]) {
    assert.throws(() => tlsOf({ maxVersion }), { name: 'TypeError', message: /`maxVersion`/ })
  }
})

test('TLS options that Node ignores are ignored', () => {
  const checkServerIdentity = () => undefined

  assert.equal(tlsOf({ rejectUnauthorized: false, checkServerIdentity }).rejectUnauthorized, false)
  assert.equal(
    tlsOf({ ecdhCurve: 'auto', enableTrace: false, whatever: 1 }).rejectUnauthorized,
    true,
  )
})

for (const [option, value] of Object.entries({
  secureContext: {},
  crl: 'x',
  ALPNProtocols: ['x'],
  lookup: () => {},
  secureProtocol: 'TLSv1_method',
})) {
  test(`the TLS option ${option} is rejected by name`, () => {
    assert.throws(() => tlsOf({ [option]: value }), {
      name: 'TypeError',
      message: new RegExp(`\`${option}\`.*support`),
    })
  })
}

test('an invalid certificate, or a certificate without its key, is rejected', () => {
  const { cert } = identity

  assert.throws(() => tlsOf({ ca: '/etc/ca.pem' }), {
    name: 'TypeError',
    message: /`ca`.*PEM/,
  })
  assert.throws(() => tlsOf({ ca: [] }), { name: 'TypeError', message: /`ca`/ })
  assert.throws(() => tlsOf({ cert }), { name: 'TypeError', message: /`cert`.*`key`/ })
  assert.throws(() => tlsOf({ cert, key: untrusted.key }), {
    name: 'TypeError',
    message: /`cert`.*`key`/,
  })
})

test('TLS over a unix socket is refused', () => {
  assert.throws(() => toSource({ path: '/a', tls: true }), { name: 'TypeError', message: /unix/ })
})

test('NaN in the options is not detected as a change', () => {
  const socket = { ...address(redis), tls: true, keepAliveInitialDelay: NaN }
  const source = toSource(require('redis-5').createClient({ socket }))

  assert.equal(source.settings(), source.settings())
})

test("checkServerIdentity is honoured even if it has replaced Node's default", (t) => {
  const checkServerIdentity = t.mock.method(require('node:tls'), 'checkServerIdentity', () => {})

  assert.equal(typeof tlsOf({ checkServerIdentity }).verifyIdentity, 'function')
})
