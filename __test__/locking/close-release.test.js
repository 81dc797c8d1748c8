'use strict'

// `locks.close({ release: true })` also frees what the manager holds.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { beforeEach, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const { clientKinds } = require('../support/clients.js')
const { called, eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis } = require('../support/redis.js')

const CLOSED = { name: 'LockError', code: 'ERR_LOCK_CLOSED', message: 'the manager was closed' }

const redis = sharedRedis()
beforeEach(() => redis.command('FLUSHALL'))

const exists = (key) => redis.command('EXISTS', key)
const isFree = async () => (await exists('lock:a')) === 0

test('close({ release: true }) frees all that this manager holds', async () => {
  const locks = distLock(redis.url, { keyPrefix: 'mine:' })
  const held = [
    await locks.acquire('a'),
    await locks.acquire('b', { autoExtend: true }),
    await locks.acquire('c', 'me'),
  ]
  const released = await locks.acquire('d')
  await released.release()
  assert.deepEqual(await redis.lockKeys(), ['mine:a', 'mine:b', 'mine:c'])

  assert.equal(await locks.close({ release: true }), undefined)

  assert.deepEqual(await redis.lockKeys(), [])
  for (const lock of held) {
    assert.equal(lock.remaining, 0)
    assert.equal(lock.state, 'released')
    assert.equal(lock.signal.aborted, false)
  }
})

test('after close({ release: true }), its holders may release a lock as always', async () => {
  const locks = distLock(redis.url)
  const lock = await locks.acquire('a')

  await locks.close({ release: true })

  assert.equal(await lock.release(), false)
  assert.equal(await called((callback) => lock.release(callback)), false)
  await lock[Symbol.asyncDispose ?? Symbol.for('nodejs.asyncDispose')]()
})

test('close({ release: true }) hands on to who waits in another manager', async () => {
  const [locks, others] = [distLock(redis.url), distLock(redis.url)]
  await locks.acquire('a')
  const waiting = others.acquire('a')
  await others.getAcquiredLock('a round trip')

  await locks.close({ release: true })

  assert.equal(await (await waiting).release(), true)
})

test('close({ release: true }) does not overtake releases that wait for the client', async (t) => {
  const kind = clientKinds.find(({ name }) => name === 'ioredis-5')
  const client = kind.open(t, { port: redis.port, retryStrategy: () => 300 })
  await client.ping()
  const locks = distLock(client)
  await redis.command('CLIENT', 'KILL', 'ID', await client.client('ID'))
  await eventually(() => client.status === 'reconnecting', 'the client has lost its connection')
  client.set('written', 'under a lock')

  // They look at the client at different times.
  const releases = []
  for (let at = 0; at < 20; at++) {
    releases.push((await locks.acquire(`${at}`)).release())
    await sleep(3)
  }
  await locks.close({ release: true })

  assert.deepEqual(await Promise.all(releases), Array(20).fill(true))
})

test('close({ release: true }) is done when a release by id is that waited for the client', async (t) => {
  const kind = clientKinds.find(({ name }) => name === 'ioredis-5')
  const client = kind.open(t, { port: redis.port, retryStrategy: () => 100 })
  const { id } = await distLock(redis.url).acquire('of another')
  const locks = distLock(client)
  await redis.command('CLIENT', 'KILL', 'ID', await client.client('ID'))
  await eventually(() => client.status === 'reconnecting', 'the client has lost its connection')
  client.set('written', 'under a lock')
  let isReleased
  locks.releaseLock('of another', id, (_, done) => (isReleased = done))

  await locks.close({ release: true })

  assert.equal(isReleased, true)
})

test('close({ release: true }) does not free what somebody else has by now', async () => {
  const locks = distLock(redis.url)
  await locks.acquire('a')
  await redis.command('HSET', 'lock:a', 'id', 'another')

  await locks.close({ release: true })

  assert.equal(await redis.command('HGET', 'lock:a', 'id'), 'another')
})

test('close({ release: true }) frees what is held in a database that its client has left', async (t) => {
  const client = clientKinds
    .find(({ name }) => name === 'ioredis-5')
    .open(t, { host: '127.0.0.1', port: redis.port, disconnectTimeout: 20 })
  const locks = distLock(client)
  await locks.acquire('a')
  await client.select(3)
  await locks.acquire('b')

  await locks.close({ release: true })

  const three = await redis.connect()
  t.after(() => three.close())
  await three.command('SELECT', 3)
  const keys = [...(await redis.lockKeys()), ...(await three.command('KEYS', 'lock:*'))]
  assert.deepEqual(keys, [])
})

test('close({ release: true }) frees a lock whose acquire was on its way, or ends it', async () => {
  for (let round = 0; round < 20; round++) {
    const locks = distLock(redis.url)
    await locks.getAcquiredLock('a round trip')
    const acquired = locks.acquire('a').catch((error) => error)
    if (round % 2) await new Promise(setImmediate)

    await locks.close({ release: true })

    await acquired
    await eventually(isFree, 'it is free')
  }
})

test('close({ release: true }) is done when a release that was under way is, too', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url)
  const lock = await locks.acquire('a')
  proxy.delay.request = 200
  const asked = once(proxy, 'request')
  const released = lock.release()
  await asked

  await locks.close({ release: true })

  assert.ok(await isFree())
  assert.equal(await released, true)
})

for (const isAborted of [false, true]) {
  const what = isAborted ? 'was aborted' : 'it ends'
  test(`close({ release: true }) is done when an acquire that ${what} is undone`, async (t) => {
    const proxy = await startProxy(t, redis)
    const locks = distLock(proxy.url)
    await locks.info()
    const controller = new AbortController()
    proxy.delay.reply = 200
    const answered = once(proxy, 'reply')
    const acquired = locks.acquire('a', { signal: controller.signal }).catch(({ name }) => name)
    await answered
    Object.assign(proxy.delay, { request: 50, reply: 0 })
    if (isAborted) {
      controller.abort()
      await acquired
    }

    await locks.close({ release: true })

    assert.ok(await isFree())
    assert.equal(await acquired, isAborted ? 'AbortError' : 'LockError')
  })
}

test('close({ release: true }) does not wait for questions that Redis does not answer', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url, { connectTimeout: 1000, commandTimeout: 1000 })
  await locks.info()
  proxy.mode = 'blackhole'
  const ends = []
  const asked = locks.getAcquiredLock('a').catch(() => {})
  const closed = locks.close({ release: true })

  await Promise.race([asked.then(() => ends.push('asked')), closed.then(() => ends.push('closed'))])

  assert.deepEqual(ends, ['closed'])
})

test('close({ release: true }) fails if Redis cannot be reached, and the manager is closed', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url, { connectTimeout: 1000, commandTimeout: 1000 })
  await locks.acquire('a')
  proxy.refuse()
  proxy.hangUp()

  await assert.rejects(locks.close({ release: true }), { name: 'LockError' })

  await assert.rejects(locks.acquire('b'), CLOSED)
})

test('close({ release: true }) does not mind a lock that was over before', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url, { connectTimeout: 1000 })
  const lock = await locks.acquire('a', { ttl: 100 })
  await eventually(() => lock.remaining === 0, 'it is over')
  proxy.refuse()
  proxy.hangUp()

  await locks.close({ release: true })
})

test('a second close({ release: true }) is done when the locks are free, too', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url)
  await locks.acquire('a')
  proxy.delay.request = 200

  const first = locks.close({ release: true })
  await locks.close({ release: true })

  assert.ok(await isFree())
  await first
})

test('close({ release: true }) frees what an earlier close() has kept', async () => {
  const locks = distLock(redis.url, { connectTimeout: 9875 })
  const lock = await locks.acquire('a', { ttl: 60000 })
  await locks.close()

  await locks.close({ release: true })

  assert.ok(await isFree())
  assert.deepEqual([lock.state, lock.remaining], ['released', 0])
  assert.equal(lock.signal.aborted, false)
})
