'use strict'

// While a client's TLS options are unusable, as in the middle of a rotation, new locks are refused.
// Held locks and waiters keep their own TLS settings, and must not notice.

const assert = require('node:assert/strict')
const diagnostics = require('node:diagnostics_channel')
const path = require('node:path')
const { test } = require('node:test')
const Redis = require('ioredis-5')
const { toSource } = require('../../lib/config/source.js')
const { certificates, issue } = require('../support/certificates.js')
const { aborted, block } = require('../support/holders.js')
const { managerFor } = require('../support/manager.js')
const { queued } = require('../support/queue.js')
const { startRedis } = require('../support/redis.js')

const { ca, client, untrusted } = certificates()
const p521 = issue(path.dirname(ca.certFile), 'P-521', {
  by: ca,
  key: ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:secp521r1'],
})

const OPTIONS = { ttl: 60_000, reentrant: true, nodeTimeout: 10_000 }
const REFUSAL = { name: 'TypeError', message: /TLS option/ }
const MISMATCH = { cert: untrusted.cert }
const UNUSABLE = {
  'a P-521 identity': { cert: p521.cert, key: p521.key },
  'a cert that does not match its key': MISMATCH,
  'an empty ca file': { ca: Buffer.alloc(0) },
  'a ca that only the addon refuses': { ca: ca.cert.replace(/(?<=\n.{40})./, '_') },
  'an unsupported option': { ciphers: 'HIGH' },
}

const usable = () => ({ ca: ca.cert, cert: client.cert, key: client.key })

/** A server, and a client that never connects. `rotate` also closes the connections of locks. */
async function setUp(t) {
  const users = { app: 'on >one ~* &* +@all' }
  const redis = await startRedis(t, { tls: { authClients: 'yes' }, users })
  const login = { username: 'app', password: 'one', tls: usable() }
  const source = new Redis({ host: redis.host, port: redis.tlsPort, ...login, lazyConnect: true })
  async function rotate(tls) {
    Object.assign(source.options.tls, tls)
    source.options.password = 'two'
    await redis.command('ACL', 'SETUSER', 'app', 'resetpass', '>two')
    await redis.command('CLIENT', 'KILL', 'USER', 'app')
  }
  return { redis, source, rotate, locks: managerFor(t, source, OPTIONS) }
}

for (const [name, tls] of Object.entries(UNUSABLE)) {
  test(`with ${name}, held locks and waiters follow a new password, and work by id`, async (t) => {
    const { redis, source, rotate, locks } = await setUp(t)
    const held = await locks.acquire('a')
    const waiter = locks.request('a', () => locks.request('a', () => 'nested'))
    await queued(redis, 1)

    await rotate(tls)

    await assert.rejects(locks.acquire('new'), REFUSAL)
    assert.equal(await held.extend(60_000), true)
    assert.equal(await locks.extendLock('a', held.id, 60_000), true)
    assert.equal(await locks.releaseLock('a', held.id), true)
    assert.equal(await waiter, 'nested')
    source.options.tls = usable()
    assert.equal(await locks.request('new', () => 'ran'), 'ran')
  })
}

test('a Redlock holder follows new passwords, nests, and works by id', async (t) => {
  const nodes = await Promise.all([t, t, t].map(setUp))
  const sources = nodes.map(({ source }) => source)
  const locks = managerFor(t, sources, OPTIONS)
  const { id } = await locks.acquire('a')

  await locks.request('b', async () => {
    await Promise.all(nodes.map(({ rotate }) => rotate(MISMATCH)))

    assert.equal(await locks.request('b', () => 'nested'), 'nested')
    assert.equal(await locks.extendLock('a', id, 60_000), true)
    await assert.rejects(locks.acquire('new'), REFUSAL)
  })
  assert.throws(() => managerFor(t, sources.reverse()), REFUSAL)
})

test('a leader that loses its lock is elected again, but a new candidate is refused', async (t) => {
  const { redis, rotate, locks } = await setUp(t)
  let terms = 0

  await locks.lead('a', async ({ signal }) => {
    if (++terms > 1) return
    await rotate(MISMATCH)
    await managerFor(t, redis.url).forceRelease('a')
    await aborted(signal)
  })

  assert.equal(terms, 2)
  await assert.rejects(
    locks.lead('a', () => {}),
    REFUSAL,
  )
})

for (const names of ['a', ['a', 'b']]) {
  test(`a request for ${names} acquires again if its grant expires before the callback`, async (t) => {
    const { source, locks } = await setUp(t)
    let grants = 0
    function expireFirstGrant() {
      if (++grants > 1) return
      Object.assign(source.options.tls, MISMATCH)
      block(1050)
    }
    diagnostics.subscribe('dist-lock:grant', expireFirstGrant)
    // Node 18 throws if a channel's last subscriber unsubscribes while it is being called.
    t.after(() => diagnostics.unsubscribe('dist-lock:grant', expireFirstGrant))

    assert.equal(await locks.request(names, { maxHold: 1000 }, ({ state }) => state), 'held')
  })
}

test('an id from another manager or process can be extended and released', async (t) => {
  const { redis, source, rotate, locks } = await setUp(t)
  const held = [await locks.acquire('a'), await managerFor(t, redis.url).acquire('b')]
  const unused = managerFor(t, source, OPTIONS)

  await rotate(MISMATCH)

  for (const { resource, id } of held) {
    assert.equal(await unused.extendLock(resource, id, 60_000), true)
    assert.equal(await unused.releaseLock(resource, id), true)
  }
})

for (const change of [{ db: 1 }, { host: 'localhost' }, { username: 'other' }]) {
  const [setting] = Object.keys(change)

  test(`after a change of ${setting}, only its own locks use a manager's old connection`, async (t) => {
    const { source, locks } = await setUp(t)
    const { id } = await locks.acquire('a')

    Object.assign(source.options, change, { tls: { ...usable(), ...MISMATCH } })

    await assert.rejects(locks.releaseLock('a', 'another id'), REFUSAL)
    assert.equal(await locks.releaseLock('a', id), true)
  })

  if (setting === 'db') continue
  test(`a held lock does not get the password for another ${setting}`, async (t) => {
    const { source, rotate, locks } = await setUp(t)
    const held = await locks.acquire('a')

    Object.assign(source.options, change)
    await rotate(MISMATCH)

    await assert.rejects(held.extend(60_000), { message: /WRONGPASS/ })
  })
}

test('unusable TLS options for sentinels are refused, and leave the password readable', async (t) => {
  const { redis } = await setUp(t)
  const sentinels = [{ host: redis.host, port: redis.tlsPort }]
  const options = { sentinels, name: 'main', sentinelPassword: 'one', sentinelTLS: usable() }
  const source = new Redis({ ...options, lazyConnect: true })
  const locks = managerFor(t, source)

  Object.assign(source.options.sentinelTLS, MISMATCH)

  assert.equal(toSource(source).settings().sentinels.password, 'one')
  await assert.rejects(locks.acquire('new'), REFUSAL)
  assert.throws(() => managerFor(t, source.duplicate()), REFUSAL)
})
