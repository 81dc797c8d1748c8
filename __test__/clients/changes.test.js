'use strict'

// Held locks whose client changes its database, password or options, or is closed.
//
// Details of docs/limitations.md, and minor known limits:
// - These are not detected if they precede `distLock()`: `select()` on `redis` 4 to 5.11, a raw SELECT or
//   `auth()` on `redis` 4 to 6 and ioredis, and any such command still in flight on `redis` 4 to 6. Neither
//   is a `database` next to a URL that ends in /0 on `redis` 5 before 5.12.
// - After a refused `select()`, ioredis still reports that database, so calls fail until it has reconnected.

const assert = require('node:assert/strict')
const { subscribe, unsubscribe } = require('node:diagnostics_channel')
const { once } = require('node:events')
const { setTimeout: sleep } = require('node:timers/promises')
const { beforeEach, test } = require('node:test')
const distLock = require('../..')
const { clientKinds } = require('../support/clients.js')
const { fromCallback, eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis } = require('../support/redis.js')

/** ACL rules for a user that accepts any password. */
const ALLOW_ALL = 'on nopass ~* &* +@all'

const redis = sharedRedis({ users: { default: ALLOW_ALL, ada: ALLOW_ALL } })
beforeEach(() => redis.command('FLUSHALL'))

const ioredis = clientKinds.find(({ name }) => name === 'ioredis-5')
const open = (t, options) => ioredis.open(t, { host: '127.0.0.1', port: redis.port, ...options })
const isFree = async () => (await redis.command('EXISTS', 'lock:a')) === 0

/** Closes a client and waits for its 'end' event. */
async function closeClient(client, way) {
  const ended = once(client, 'end')
  client[way]()
  await ended
}

const CHANGES = {
  'its client selected another database': ({ client }) => client.select(1),
  'its client sent another password': ({ client }) => client.auth('ada', 'another'),
  'its client has another prefix': ({ client }) => (client.options.keyPrefix = 'new:'),
  'its manager has another prefix': ({ options }) => (options.keyPrefix = 'other:'),
  'its manager has another timeout': ({ options }) => (options.commandTimeout = 4321),
}

for (const [what, change] of Object.entries(CHANGES)) {
  test(`a lock is extended and released in its original location after ${what}`, async (t) => {
    const options = { ttl: 1000, autoExtend: true }
    const client = open(t)
    const locks = distLock(client, options)
    const lock = await locks.acquire('a')
    const { signal } = lock

    await change({ client, options })

    assert.equal(await lock.extend(60000), true)
    // If a renewal races with the extension, the TTL is set again.
    await eventually(async () => (await redis.command('PTTL', 'lock:a')) > 50000, 'extended')
    assert.equal(await fromCallback((done) => lock.release(done)), true)
    assert.equal(await isFree(), true)
    await (await distLock(redis.url).acquire('a')).release()
    assert.deepEqual([lock.state, signal.aborted], ['released', false])
  })

  test(`request() releases its lock when the callback ends, even after ${what}`, async (t) => {
    const options = {}
    const client = open(t)

    await distLock(client, options).request('a', () => change({ client, options }))

    assert.equal(await isFree(), true)
  })
}

test('releaseLock() works after the client authenticated with another password', async (t) => {
  const client = open(t)
  const locks = distLock(client, { ttl: 600, autoExtend: true })
  const lock = await locks.acquire('a')
  const { signal } = lock
  await client.auth('ada', 'another')

  assert.equal(await locks.releaseLock('a', lock.id), true)

  await sleep(800)
  assert.equal(signal.aborted, false)
})

test('a grant that races with an abort is rolled back in the database where it was acquired', async (t) => {
  const client = open(t)
  const locks = distLock(client)
  await locks.getAcquiredLock('a round trip')
  const controller = new AbortController()
  let selected

  const error = await new Promise((resolve) => {
    locks.acquire('b', () => {
      selected = client.select(1)
      controller.abort()
    })
    locks.acquire('a', { signal: controller.signal }, resolve)
  })

  assert.equal(error?.name, 'AbortError', 'they did not arrive together, so nothing was tested')
  await eventually(isFree, 'the lock is free')
  await selected
})

test('a releaseLock() that waits for its client to reconnect is unaffected by a later select()', async (t) => {
  const client = open(t)
  const { id } = await distLock(redis.url).acquire('a')
  const locks = distLock(client)
  await locks.getAcquiredLock('a')
  client.stream.destroy()
  await once(client, 'close')

  const written = client.set('written', 'before')
  const released = locks.releaseLock('a', id)
  await Promise.all([client.select(1), locks.getAcquiredLock('a')])

  assert.equal(await released, true)
  await written
})

test('repeated password changes leak no connections', async (t) => {
  const client = open(t)
  const locks = distLock(client)
  for (let number = 0; number < 20; number++) {
    await client.auth('ada', `password ${number}`)
    await (await locks.acquire('a')).release()
  }

  const isOneLeft = async () => {
    const all = (await redis.command('CLIENT', 'LIST')).split('\n')
    return all.filter((line) => / name=dist-lock:.* user=ada/.test(line)).length === 1
  }
  await eventually(isOneLeft, 'the connections with old passwords are closed')
})

test('stats() counts a lock once, however often its client switched databases', async (t) => {
  const client = open(t)
  const locks = distLock(client)
  await locks.acquire('a')

  for (const database of [1, 0, 1, 0]) {
    await client.select(database)
    await locks.getAcquiredLock('a')
  }

  assert.equal(locks.stats().held, 1)
})

for (const name of ['redis-4', 'redis-5', 'redis-6', 'ioredis-4', 'ioredis-5', 'ioredis-6']) {
  const kind = clientKinds.find((kind) => kind.name === name)
  const skip = kind === undefined && 'needs a newer Node'
  for (const way of Object.keys(kind?.closers ?? {}).filter((way) => way !== 'end')) {
    test(`${name}: after ${way}() and connect() a manager works again`, { skip }, async (t) => {
      const client = kind.open(t, { host: '127.0.0.1', port: redis.port })
      await kind.ready(client)
      const locks = distLock(client)
      const lock = await locks.acquire('a', { ttl: 60000 })
      const { signal } = lock
      await closeClient(client, way)
      await assert.rejects(locks.acquire('b'), { code: 'ERR_LOCK_CLOSED' })

      await client.connect()

      assert.ok(await locks.acquire('b'))
      assert.equal(await lock.release(), true)
      assert.equal(await isFree(), true)
      assert.deepEqual([lock.state, signal.aborted], ['released', false])
    })
  }
}

test('a release waits for an unacknowledged write that its client resends', async (t) => {
  const proxy = await startProxy(t, redis)
  const client = open(t, { host: proxy.host, port: proxy.port, retryStrategy: () => 500 })
  const lock = await distLock(client).acquire('a')
  await ioredis.ready(client)
  proxy.hangUp()
  client.set('written', 1)
  await once(client, 'reconnecting')

  await lock.release()

  assert.equal(await redis.command('EXISTS', 'written'), 1)
})

test('a release stops waiting for an unacknowledged write once the client stops reconnecting', async (t) => {
  const proxy = await startProxy(t, redis)
  const retryStrategy = (attempt) => (attempt > 2 ? null : 100)
  const client = open(t, { host: proxy.host, port: proxy.port, retryStrategy })
  const lock = await distLock(client, { connectTimeout: 600000 }).acquire('a')
  await ioredis.ready(client)
  proxy.mode = 'hang up'
  proxy.hangUp()
  client.set('written', 1).catch(() => {})
  await new Promise((resolve) => client.once('reconnecting', resolve))

  const released = lock.release()
  await new Promise((resolve) => client.once('end', resolve))
  proxy.mode = 'pass'

  await Promise.allSettled([released])
  await eventually(isFree, 'released')
})

/** Returns a client that has lost its connection, with a manager and a held lock. */
async function reconnecting(t, options) {
  const proxy = await startProxy(t, redis)
  const client = open(t, { host: proxy.host, port: proxy.port })
  const locks = distLock(client, options)
  const lock = await locks.acquire('a')
  await ioredis.ready(client)
  proxy.hangUp()
  await once(client, 'reconnecting')
  return { client, locks, lock }
}

test('a manager works again after disconnect() during a reconnect, followed by connect()', async (t) => {
  const { client, locks } = await reconnecting(t)
  client.disconnect()
  await assert.rejects(locks.acquire('b'), { code: 'ERR_LOCK_CLOSED' })

  await client.connect()

  assert.ok(await locks.acquire('b'))
})

test('a lock is not renewed after its client was closed while it reconnected', async (t) => {
  const { client, lock } = await reconnecting(t, { ttl: 1000, autoExtend: true })

  client.disconnect()

  await eventually(isFree, 'the lock is free')
  assert.equal(lock.state, 'lost')
})

test('a rejected call does not cancel a release that waits for a quitting client', async (t) => {
  const { client, locks, lock } = await reconnecting(t)
  client.set('written', 'under the lock')
  const released = lock.release()
  const quit = client.quit()

  await assert.rejects(locks.acquire('b'), { code: 'ERR_LOCK_CLOSED' })

  assert.equal(await released, true)
  assert.ok(await isFree())
  await quit
})

test('the last release before quit() completes, however many calls are rejected meanwhile', async (t) => {
  const client = open(t)
  const locks = distLock(client)
  const lock = await locks.acquire('a')
  await ioredis.ready(client)
  const released = lock.release()
  const quit = client.quit()

  const refused = Array.from({ length: 100 }, () => locks.acquire('b').catch(() => {}))

  assert.equal(await released, true)
  await Promise.all([quit, ...refused])
})

test('releasing a lock after its client was reopened does not abort its signal', async (t) => {
  const client = open(t)
  const lock = await distLock(client, { ttl: 1000 }).acquire('a')
  const { signal } = lock
  await closeClient(client, 'quit')
  await client.connect()

  assert.equal(await lock.release(), true)

  await sleep(1200)
  assert.equal(signal.aborted, false)
})

test('a revocation is detected immediately after the client was reopened', async (t) => {
  const client = open(t)
  const locks = distLock(client, { ttl: 60_000 })
  const lock = await locks.acquire('a')
  const lost = once(lock.signal, 'abort')
  await closeClient(client, 'quit')
  await client.connect()
  assert.deepEqual(await locks.info(), { mode: 'queue' })

  await distLock(redis.url).forceRelease('a')

  await lost
  assert.equal(lock.state, 'lost')
})

test('extend() updates `remaining` after the client was reopened', async (t) => {
  const client = open(t)
  const lock = await distLock(client, { ttl: 1000 }).acquire('a')
  await closeClient(client, 'quit')
  await client.connect()

  assert.equal(await lock.extend(60_000), true)

  assert.ok(lock.remaining > 50_000, `${lock.remaining} ms are left`)
  assert.equal(await lock.release(), true)
})

test('a lock is not renewed after its client was closed, even if other managers use the server', async (t) => {
  const client = open(t)
  const others = distLock(redis.url)
  await others.acquire('b')
  const locks = distLock(client, { ttl: 1000, autoExtend: true })
  const lock = await locks.acquire('a')
  await client.select(1)
  await locks.acquire('c')

  await client.quit()

  await eventually(isFree, 'the lock is free')
  assert.equal(lock.state, 'lost')
  const one = await redis.connect()
  t.after(() => one.close())
  await one.command('SELECT', 1)
  await eventually(
    async () => (await one.command('EXISTS', 'lock:c')) === 0,
    'the second lock is free',
  )
})

test('close({ release: true }) releases a lock exactly once after its client was reopened', async (t) => {
  const outcomes = []
  const onRelease = ({ outcome }) => outcomes.push(outcome)
  subscribe('dist-lock:release', onRelease)
  t.after(() => unsubscribe('dist-lock:release', onRelease))
  const client = open(t)
  const locks = distLock(client)
  const lock = await locks.acquire('a')
  await closeClient(client, 'quit')
  await client.connect()
  await locks.getAcquiredLock('b')

  await locks.close({ release: true })

  assert.deepEqual(outcomes, ['released'])
  assert.equal(lock.state, 'released')
})

test('close({ release: true }) fails if the client was closed while a lock is held', async (t) => {
  const client = open(t)
  const locks = distLock(client)
  await locks.acquire('a')
  await closeClient(client, 'quit')

  await assert.rejects(locks.close({ release: true }), { code: 'ERR_LOCK_CLOSED' })
})

test('close({ release: true }) ignores expired locks after the client was closed', async (t) => {
  const client = open(t)
  const locks = distLock(client)
  const lock = await locks.acquire('a', { ttl: 300 })
  await closeClient(client, 'quit')
  await eventually(() => lock.state === 'lost', 'the lock expires')

  assert.equal(await locks.close({ release: true }), undefined)
})

test('query() lists a pending request once, and only in its own database', async (t) => {
  const client = open(t)
  const locks = distLock(client)
  await distLock(redis.url).acquire('a')
  const ended = assert.rejects(locks.request('a', assert.fail), { code: 'ERR_LOCK_CLOSED' })
  const isQueued = async () => (await distLock(redis.url).query()).pending.length === 1
  await eventually(isQueued, 'it is in the queue')

  const here = locks.query()
  const selected = client.select(1)
  const there = locks.query()

  assert.deepEqual([(await here).pending.length, (await there).pending.length], [1, 0])
  await locks.close()
  await Promise.all([ended, selected])
})
