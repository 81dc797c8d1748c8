'use strict'

// TLS as the client has it: honoured, or refused by name.

const assert = require('node:assert/strict')
const { test, before, after } = require('node:test')
const { createPrivateKey } = require('node:crypto')
const distLock = require('../../index.js')
const { toSource } = require('../../lib/config/source.js')
const { clientKinds } = require('../support/clients.js')
const { startRedis, certificates } = require('../support/redis.js')

const { ca, otherCa, client: identity, stranger, server, named, ancient } = certificates()

let redis // shows a certificate for localhost and its addresses
let strict // and asks for one
let elsewhere // shows one for another name
const starting = [
  startRedis({ after }, { tls: { certificate: server } }),
  startRedis({ after }, { tls: { certificate: server, authClients: 'yes' } }),
  startRedis({ after }, { tls: { certificate: named } }),
]
before(async () => ([redis, strict, elsewhere] = await Promise.all(starting)))

const address = ({ tlsPort }) => ({ host: '127.0.0.1', port: tlsPort })

let count = 0

async function assertLocks(server, source) {
  const resource = `tls:${++count}`
  const lock = await distLock(source).acquire(resource, { timeout: 10000 })
  assert.equal(await server.command('HGET', lock.key, 'id'), lock.id)
}

/** No lock, no key, and an error at that. */
async function assertNeverLocks(server, source) {
  const resource = `tls:${++count}`
  const locks = distLock(source, { connectTimeout: 200 })
  await assert.rejects(locks.acquire(resource), distLock.LockError)
  assert.equal(await server.command('EXISTS', `lock:${resource}`), 0)
}

/** Where a client keeps them. */
const tlsOptionsOf = ({ options }) => (options.socket?.tls ? options.socket : options.tls)

for (const kind of clientKinds.filter((kind) => kind.has('tls'))) {
  const { name } = kind
  const open = (t, server, tls) => {
    // Where a client can wait it does: some throw when an authority is wrong.
    const client = kind.open(t, { ...address(server), tls, lazyConnect: true })
    client.on('error', () => {})
    return client
  }

  test(`${name}: its own authority is trusted`, async (t) => {
    await assertLocks(redis, open(t, redis, { ca: ca.cert }))
  })

  test(`${name}: without the right authority there is no lock`, async (t) => {
    await Promise.all([
      assertNeverLocks(redis, open(t, redis, { ca: otherCa.cert })),
      assertNeverLocks(redis, open(t, redis, {})),
    ])
  })

  test(`${name}: rejectUnauthorized: false is honoured`, async (t) => {
    await assertLocks(redis, open(t, redis, { rejectUnauthorized: false }))
    await assertLocks(elsewhere, open(t, elsewhere, { rejectUnauthorized: false }))
  })

  test(`${name}: its certificate is shown to a server that asks for it`, async (t) => {
    const { cert, key } = identity
    await assertLocks(strict, open(t, strict, { ca: ca.cert, cert, key }))
  })

  test(`${name}: without a certificate that the server accepts there is no lock`, async (t) => {
    const { cert, key } = stranger
    await Promise.all([
      assertNeverLocks(strict, open(t, strict, { ca: ca.cert })),
      assertNeverLocks(strict, open(t, strict, { ca: ca.cert, cert, key })),
    ])
  })

  test(`${name}: servername is the name the certificate must have`, async (t) => {
    await assertLocks(elsewhere, open(t, elsewhere, { ca: ca.cert, servername: 'redis.test' }))
    await Promise.all([
      assertNeverLocks(elsewhere, open(t, elsewhere, { ca: ca.cert })),
      assertNeverLocks(redis, open(t, redis, { ca: ca.cert, servername: 'redis.test' })),
    ])
  })

  test(`${name}: TLS options are read as they came and settings stay the same object`, (t) => {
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

  test(`${name}: a certificate that is replaced in its options is followed`, (t) => {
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

  test(`${name}: settings stay the same object if its options inherit others`, (t) => {
    const client = open(t, redis, { ca: ca.cert })
    Object.setPrototypeOf(tlsOptionsOf(client), { servername: 'redis.test' })
    const source = toSource(client)

    assert.equal(source.settings(), source.settings())
    assert.equal(source.settings().tls.servername, undefined, 'as in Node')
  })

  test(`${name}: a TLS option that cannot be honoured is refused by name`, (t) => {
    const client = open(t, redis, { ca: ca.cert, ciphers: 'ECDHE-ECDSA-AES128-GCM-SHA256' })
    const listeners = client.listenerCount('error')

    assert.throws(() => toSource(client), {
      name: 'TypeError',
      message:
        'The TLS option `ciphers` is not supported: pass `minVersion`: with TLSv1.3 all are strong',
    })
    assert.equal(client.listenerCount('error'), listeners, 'it was left alone')
  })
}

for (const name of ['ioredis-4', 'ioredis-5', 'ioredis-6']) {
  if (!clientKinds.some((kind) => kind.name === name)) continue

  test(`${name}: a TLS profile stands for its authorities, wherever it is named`, () => {
    const Redis = require(name)
    // As if the service were ours.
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
    const guards = new Redis({ ...sentinels, sentinelTLS: tls })

    for (const client of all) {
      assert.deepEqual(toSource(client).settings().tls.ca, [ca.cert])
      assert.equal(toSource(client).settings(), toSource(client).settings())
    }
    assert.equal(toSource(all[2]).settings().tls.cert, cert)
    assert.deepEqual(toSource(guards).settings().sentinels.tls.ca, [ca.cert])
    assert.equal(toSource(guards).settings(), toSource(guards).settings())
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

test('ioredis-5: a certificate that is replaced in the options for its sentinels is followed', () => {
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

test('a certificate that is replaced in an object counts for the next manager that gets it', () => {
  const tls = { ca: otherCa.cert }
  assert.deepEqual(tlsOf(tls).ca, [otherCa.cert])

  tls.ca = [ca.cert]
  assert.deepEqual(tlsOf(tls).ca, [ca.cert])

  tls.ca.push(otherCa.cert)
  assert.deepEqual(tlsOf(tls).ca, [ca.cert, otherCa.cert])
})

test('a settings object takes TLS options, and a URL means the defaults', async () => {
  await assertLocks(redis, { ...address(redis), tls: { ca: ca.cert } })
  await assertNeverLocks(redis, { ...address(redis), tls: true })
  await assertNeverLocks(redis, `rediss://localhost:${redis.tlsPort}`)
})

test('with rejectUnauthorized: false, a certificate need not even be readable', async (t) => {
  const redis = await startRedis(t, { tls: { certificate: ancient } })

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
      assert.match(error.message, /^The TLS option `key` cannot be decrypted: /)
      assert.doesNotMatch(error.message, /swordfish|sesame/)
      return error instanceof TypeError
    },
  )
})

test('versions of TLS narrow what is spoken', () => {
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

test('what Node itself ignores is no obstacle', () => {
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
  test(`the TLS option ${option} is refused by name`, () => {
    assert.throws(() => tlsOf({ [option]: value }), {
      name: 'TypeError',
      message: new RegExp(`^The TLS option \`${option}\` is not supported: pass `),
    })
  })
}

test('a certificate that is none is refused, and so is half an identity', () => {
  const { cert } = identity

  assert.throws(() => tlsOf({ ca: '/etc/ca.pem' }), {
    name: 'TypeError',
    message: /`ca` to be PEM/,
  })
  assert.throws(() => tlsOf({ ca: [] }), { name: 'TypeError', message: /`ca`/ })
  assert.throws(() => tlsOf({ cert }), { name: 'TypeError', message: /`cert` and `key` together/ })
  assert.throws(() => tlsOf({ cert, key: stranger.key }), {
    name: 'TypeError',
    message: /together/,
  })
})

test('TLS over a unix socket is refused', () => {
  assert.throws(() => toSource({ path: '/a', tls: true }), { name: 'TypeError', message: /unix/ })
})

test('a NaN among the options does not make them count as changed', () => {
  const socket = { ...address(redis), tls: true, keepAliveInitialDelay: NaN }
  const source = toSource(require('redis-5').createClient({ socket }))

  assert.equal(source.settings(), source.settings())
})

test('a checkServerIdentity counts also if it has replaced that of Node', (t) => {
  const checkServerIdentity = t.mock.method(require('node:tls'), 'checkServerIdentity', () => {})

  assert.equal(typeof tlsOf({ checkServerIdentity }).judge, 'function')
})
