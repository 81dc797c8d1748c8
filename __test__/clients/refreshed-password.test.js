'use strict'

// Clients whose password is a short-lived token, which the application replaces.
//
// Known limits that do not affect safety:
// - Of an ioredis Cluster client, only `options.redisOptions` is read again, not its nodes' options.
// - A lock that was acquired without a password does not follow a client that gets one.
// - While a thread that shares the connection is blocked, a wrong password is retried like an outage.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { test } = require('node:test')
const { inspect } = require('node:util')
const Redis = require('ioredis-5')
const distLock = require('../..')
const { runChild } = require('../support/child.js')
const { clientKinds } = require('../support/clients.js')
const { startCluster } = require('../support/cluster.js')
const { eventually, failure } = require('../support/outcome.js')
const { queued } = require('../support/queue.js')
const { startRedis } = require('../support/redis.js')
const { startSentinels } = require('../support/sentinels.js')

const LOGIN = { username: 'app', password: 'token-1' }
const OPTIONS = { ttl: 60_000 }
const WRONGPASS = { code: 'ERR_LOCK_REDIS', redisCode: 'WRONGPASS' }

const settingsOf = ({ port }) => ({ host: '127.0.0.1', port, ...LOGIN })

/** Makes `token` the only valid password, and closes the user's connections. */
async function rotate(servers, token) {
  const rules = ['on', 'resetpass', `>${token}`, '~*', '&*', '+@all']
  for (const server of servers) await server.command('ACL', 'SETUSER', 'app', ...rules)
  for (const server of servers) await server.command('CLIENT', 'KILL', 'USER', 'app')
}

async function startServer(t) {
  const redis = await startRedis(t)
  await rotate([redis], LOGIN.password)
  return redis
}

/** A client that never connects, so that all of the user's connections are those of locks. */
const lazyClient = (settings) => new Redis({ ...settings, lazyConnect: true })

async function connected(t, client) {
  t.after(() => client.disconnect())
  await once(client, 'ready')
  return client
}

const connections = async (redis) => (await redis.command('CLIENT', 'LIST')).match(/user=app/g)

/** Each returns the servers, the source, and the options in which the application stores a token. */
const TOPOLOGIES = {
  async 'one server'(t) {
    const redis = await startServer(t)
    const source = await connected(t, new Redis(settingsOf(redis)))
    return { servers: [redis], source, options: () => [source.options] }
  },
  async Sentinel(t) {
    const { servers, addresses, name } = await startSentinels(t, { replicas: 0, sentinels: 2 })
    await rotate(servers, LOGIN.password)
    const source = await connected(t, new Redis({ sentinels: [addresses[0]], name, ...LOGIN }))
    return { servers, source, options: () => [source.options] }
  },
  async Cluster(t) {
    const cluster = await startCluster(t)
    await rotate(cluster.nodes, LOGIN.password)
    const source = new Redis.Cluster(cluster.source.cluster, { redisOptions: { ...LOGIN } })
    await connected(t, source)
    const options = () => [
      source.options.redisOptions,
      ...source.nodes().map((node) => node.options),
    ]
    return { servers: cluster.nodes, source, options }
  },
  async Redlock(t) {
    const servers = await Promise.all([t, t, t].map(startServer))
    const source = await Promise.all(servers.map((one) => connected(t, new Redis(settingsOf(one)))))
    return { servers, source, options: () => source.map((client) => client.options) }
  },
}

for (const [name, start] of Object.entries(TOPOLOGIES)) {
  test(`${name}: a held lock, a waiter and a standby outlive their token`, async (t) => {
    const { servers, source, options } = await start(t)
    const locks = distLock(source, OPTIONS)
    t.after(() => locks.close())
    const held = await locks.acquire('a')
    const waiting = Promise.allSettled([
      locks.request('a', () => 'served'),
      locks.lead('a', () => 'elected'),
    ])

    for (const token of ['token-2', 'token-3']) {
      for (const one of options()) one.password = token
      await rotate(servers, token)
      assert.ok(await held.extend(60_000))
      assert.equal(await locks.request('b', () => 'new'), 'new')
    }

    assert.equal(await held.release(), true)
    assert.deepEqual(
      (await waiting).map(({ value, reason }) => value ?? reason),
      ['served', 'elected'],
    )
  })
}

for (const kind of clientKinds.filter(({ has }) => has('username'))) {
  test(`${kind.name}: a lock follows auth(), also after select()`, async (t) => {
    const redis = await startServer(t)
    const client = kind.open(t, settingsOf(redis))
    await kind.ready(client)
    const lock = await distLock(client, OPTIONS).acquire('a')

    await redis.command('ACL', 'SETUSER', 'app', 'resetpass', '>token-2')
    await kind.auth(client, 'token-2', 'app')
    await kind.select(client, 1)
    await kind.command(client, 'client', 'kill', 'user', 'app')

    assert.equal(await lock.release(), true)
  })
}

test('a lock follows the password of the sentinels', async (t) => {
  const { servers, sentinels, addresses, name } = await startSentinels(t, {
    replicas: 0,
    sentinels: 1,
  })
  await rotate([...sentinels, ...servers], LOGIN.password)
  const login = { ...LOGIN, sentinelUsername: 'app', sentinelPassword: LOGIN.password }
  const client = lazyClient({ sentinels: addresses, name, ...login })
  const lock = await distLock(client, OPTIONS).acquire('a')

  Object.assign(client.options, { password: 'token-2', sentinelPassword: 'token-3' })
  await rotate(sentinels, 'token-3')
  await rotate(servers, 'token-2')

  await eventually(() => connections(sentinels[0]), 'a connection to the sentinel')
  assert.equal(await lock.release(), true)
})

test('renewal and Pub/Sub reconnect with the new token', async (t) => {
  const redis = await startServer(t)
  const client = lazyClient(settingsOf(redis))
  const locks = distLock(client, OPTIONS)
  t.after(() => locks.close())
  const renewed = await locks.acquire('renewed', { ttl: 3000, autoExtend: true })
  const other = await distLock(redis.url, OPTIONS).acquire('a')
  const waiting = locks.request('a', () => 'served').catch((error) => error)
  await queued(redis, 1)

  client.options.password = 'token-2'
  await rotate([redis], 'token-2')

  const subscribers = () => redis.command('CLIENT', 'LIST', 'TYPE', 'pubsub')
  await eventually(async () => /user=app/.test(await subscribers()), 'a subscription')
  await redis.renewed('lock:renewed')
  await other.release()
  assert.equal(await waiting, 'served')
  assert.equal(await renewed.release(), true)
})

test('any client that shares the connection can supply the token, which is remembered', async (t) => {
  const redis = await startServer(t)
  // A closed manager leaves an entry for these settings in the registry.
  const earlier = distLock(settingsOf(redis))
  await earlier.getAcquiredLock('a')
  await earlier.close()
  const clients = [0, 1, 2].map(() => lazyClient(settingsOf(redis)))
  const managers = [settingsOf(redis), ...clients].map((source) => distLock(source, OPTIONS))
  const held = await Promise.all(managers.map((locks, at) => locks.acquire(`lock-${at}`)))
  await eventually(async () => (await connections(redis)).length === 1, 'one connection')

  clients[1].options.password = 'wrong'
  clients[2].options.password = 'token-2'
  await rotate([redis], 'token-2')
  assert.equal(await held[3].release(), true)

  await redis.command('ACL', 'LOG', 'RESET')
  await rotate([redis], 'token-2')
  assert.equal(await held[2].release(), true)
  assert.deepEqual(await redis.command('ACL', 'LOG'), [])

  // The manager without a client can still use its own password.
  clients[0].options.password = 'token-2'
  await rotate([redis], LOGIN.password)
  assert.equal(await held[0].release(), true)
})

const REFUSED = {
  'an unchanged password': {},
  'another wrong password': { password: 'token-3' },
  "another user's password": { password: 'token-2', username: 'other' },
  'a password that is meant for TLS': { password: 'token-2', tls: {} },
  'a password that is meant for unusable TLS': { password: 'token-2', tls: { cert: 'damaged' } },
  'invalid settings': { password: 'token-2', db: -1 },
}

for (const [name, changes] of Object.entries(REFUSED)) {
  test(`with ${name}, a standby fails without retrying or showing a secret`, async (t) => {
    const redis = await startServer(t)
    const client = lazyClient(settingsOf(redis))
    const locks = distLock(client, { connectTimeout: 30_000 })
    t.after(() => locks.close())
    await distLock(redis.url, OPTIONS).acquire('a')
    const standby = failure(
      locks.lead('a', () => {}),
      5000,
    )
    await queued(redis, 1)

    Object.assign(client.options, changes)
    await rotate([redis], 'token-2')

    const error = await standby
    assert.deepEqual({ code: error.code, redisCode: error.redisCode }, WRONGPASS)
    assert.doesNotMatch(inspect(error), /token-/)
  })
}

test('a blocked thread renews with the token of a worker, and an ended worker is not awaited', async (t) => {
  const redis = await startServer(t)
  const child = runChild(
    t,
    { settings: settingsOf(redis) },
    async ({ distLock, send, settings, thread, waitFor }) => {
      const Client = require('ioredis-5')
      const locks = distLock(new Client({ ...settings, lazyConnect: true }))
      const lock = await locks.acquire('a', { ttl: 3000, autoExtend: true })
      const worker = thread({ settings }, async (here) => {
        const client = new (require('ioredis-5'))({ ...here.settings, lazyConnect: true })
        const held = await here.distLock(client).acquire('b')
        client.options.password = 'token-2'
        setInterval(() => held, 1000)
        here.send('refreshed')
      })
      await worker.waitFor('refreshed')
      send('blocked')
      require('node:fs').readSync(0, Buffer.alloc(100))
      await worker.terminate()
      send('released', await lock.release())
      await waitFor('expired')
      send('refused', await locks.lead('a', () => {}).catch((error) => error.redisCode))
    },
  )

  await child.waitFor('blocked')
  await rotate([redis], 'token-2')
  await redis.renewed('lock:a')
  child.send('unblock')
  assert.deepEqual(await child.waitFor('released'), ['released', true])
  await rotate([redis], 'token-3')
  child.send('expired')
  assert.deepEqual(await child.waitFor('refused'), ['refused', 'WRONGPASS'])
  assert.equal((await child).code, 0)
})

test('a waiter survives a refusal while its thread is blocked', async (t) => {
  const redis = await startServer(t)
  const other = await distLock(redis.url, OPTIONS).acquire('a')
  const child = runChild(
    t,
    { settings: settingsOf(redis) },
    async ({ distLock, send, settings }) => {
      const client = new (require('ioredis-5'))({ ...settings, lazyConnect: true })
      const waiting = distLock(client).request('a', () => send('served'))
      await new Promise(setImmediate)
      client.options.password = 'token-2'
      require('node:fs').readSync(0, Buffer.alloc(100))
      await waiting
    },
  )
  await queued(redis, 1)

  await rotate([redis], 'token-2')
  const refusals = async () => (await redis.command('ACL', 'LOG'))[0]?.[1]
  await eventually(async () => (await refusals()) >= 5, 'several refusals')
  child.send('unblock')
  await other.release()

  const { code, messages, errors } = await child
  assert.deepEqual({ code, messages, errors }, { code: 0, messages: [['served']], errors: '' })
})

test('a client is collected while another keeps their connection open', async (t) => {
  const redis = await startServer(t)
  const child = runChild(
    t,
    { settings: settingsOf(redis) },
    async ({ distLock, send, settings, until, waitFor }) => {
      const create = () => new (require('ioredis-5'))({ ...settings, lazyConnect: true })
      const use = async (client) => {
        await distLock(client).getAcquiredLock('a')
        return new WeakRef(client)
      }
      const dropped = await use(create())
      const kept = create()
      const lock = await distLock(kept).acquire('a', { ttl: 60_000 })
      kept.options.password = 'token-2'
      await until(() => {
        globalThis.gc()
        return dropped.deref() === undefined
      })
      send('collected')
      await waitFor('rotated')
      send('released', await lock.release())
    },
    ['--expose-gc'],
  )

  await child.waitFor('collected')
  await rotate([redis], 'token-2')
  child.send('rotated')

  assert.deepEqual(await child.waitFor('released'), ['released', true])
  assert.equal((await child).code, 0)
})
