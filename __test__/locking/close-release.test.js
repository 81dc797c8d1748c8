'use strict'

// `locks.close({ release: true })` also releases the manager's locks.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { beforeEach, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const { clientKinds } = require('../support/clients.js')
const { fromCallback, eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis, startRedis } = require('../support/redis.js')
const { subscribe, unsubscribe } = require('node:diagnostics_channel')
const Redis = require('ioredis-5')

const CLOSED = { name: 'LockError', code: 'ERR_LOCK_CLOSED', message: /closed/ }

const redis = sharedRedis()
beforeEach(() => redis.command('FLUSHALL'))

const exists = (key) => redis.command('EXISTS', key)
const isFree = async () => (await exists('lock:a')) === 0

test('close({ release: true }) releases all locks of the manager', async () => {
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

test('release() returns false after close({ release: true })', async () => {
  const locks = distLock(redis.url)
  const lock = await locks.acquire('a')

  await locks.close({ release: true })

  assert.equal(await lock.release(), false)
  assert.equal(await fromCallback((callback) => lock.release(callback)), false)
  await lock[Symbol.asyncDispose ?? Symbol.for('nodejs.asyncDispose')]()
})

test('close({ release: true }) hands the lock off to a waiter of another manager', async () => {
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

  // Staggered, so that the releases poll the client at different times.
  const releases = []
  for (let at = 0; at < 20; at++) {
    releases.push((await locks.acquire(`${at}`)).release())
    await sleep(3)
  }
  await locks.close({ release: true })

  assert.deepEqual(await Promise.all(releases), Array(20).fill(true))
})

test('close({ release: true }) waits for a releaseLock that waits for the client', async (t) => {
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

test('close({ release: true }) does not release a lock that now has another holder', async () => {
  const locks = distLock(redis.url)
  await locks.acquire('a')
  await redis.command('HSET', 'lock:a', 'id', 'another')

  await locks.close({ release: true })

  assert.equal(await redis.command('HGET', 'lock:a', 'id'), 'another')
})

test('close({ release: true }) releases locks in a database that the client selected earlier', async (t) => {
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

test('close({ release: true }) leaves no lock behind for an acquire in flight', async () => {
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

test('close({ release: true }) waits for a release in flight', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url)
  const lock = await locks.acquire('a')
  proxy.delay.request = 200
  const sent = once(proxy, 'request')
  const released = lock.release()
  await sent

  await locks.close({ release: true })

  assert.ok(await isFree())
  assert.equal(await released, true)
})

for (const isAborted of [false, true]) {
  const what = isAborted ? 'was aborted' : 'it cancels'
  test(`close({ release: true }) waits for the rollback of an acquire that ${what}`, async (t) => {
    const proxy = await startProxy(t, redis)
    const locks = distLock(proxy.url)
    await locks.info()
    const controller = new AbortController()
    proxy.delay.reply = 200
    const replied = once(proxy, 'reply')
    const acquired = locks.acquire('a', { signal: controller.signal }).catch(({ name }) => name)
    await replied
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

test('close({ release: true }) does not wait for reads in flight', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url, { connectTimeout: 1000, commandTimeout: 1000 })
  await locks.info()
  proxy.mode = 'blackhole'
  const ends = []
  const sent = locks.getAcquiredLock('a').catch(() => {})
  const closed = locks.close({ release: true })

  await Promise.race([sent.then(() => ends.push('read')), closed.then(() => ends.push('closed'))])

  assert.deepEqual(ends, ['closed'])
})

test('close({ release: true }) rejects if Redis is unreachable, but closes the manager', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url, { connectTimeout: 1000, commandTimeout: 1000 })
  await locks.acquire('a')
  proxy.refuse()
  proxy.hangUp()

  await assert.rejects(locks.close({ release: true }), { name: 'LockError' })

  await assert.rejects(locks.acquire('b'), CLOSED)
})

test('close({ release: true }) ignores an expired lock', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url, { connectTimeout: 1000 })
  const lock = await locks.acquire('a', { ttl: 100 })
  await eventually(() => lock.remaining === 0, 'the lease expires')
  proxy.refuse()
  proxy.hangUp()

  await locks.close({ release: true })
})

test('a second close({ release: true }) also waits until the locks are released', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url)
  await locks.acquire('a')
  proxy.delay.request = 200

  const first = locks.close({ release: true })
  await locks.close({ release: true })

  assert.ok(await isFree())
  await first
})

test('close({ release: true }) releases the locks that an earlier close() kept', async () => {
  const locks = distLock(redis.url, { connectTimeout: 9875 })
  const lock = await locks.acquire('a', { ttl: 60000 })
  await locks.close()

  await locks.close({ release: true })

  assert.ok(await isFree())
  assert.deepEqual([lock.state, lock.remaining], ['released', 0])
  assert.equal(lock.signal.aborted, false)
})

// `locks.close({ release: true })` with failures and concurrent calls.

test('a failing close({ release: true }) still releases every lock that it can', async () => {
  const locks = distLock(redis.url)
  // More calls than complete in one turn of the event loop.
  const names = Array.from({ length: 2000 }, (_, number) => `${number}`)
  await Promise.all(names.map((name) => locks.acquire(name)))
  const broken = names.filter((name) => name % 2 === 1)
  await redis.command('MSET', ...broken.flatMap((name) => [`lock:${name}`, 'not a lock']))

  await assert.rejects(locks.close({ release: true }), { redisCode: 'WRONGTYPE' })

  assert.equal(locks.stats().released, 1000)
})

test('a failed close({ release: true }) can be retried, and releases the remaining locks', async (t) => {
  const server = await startRedis(t, { users: { app: 'on >pw ~* &* +@all' } })
  const locks = distLock(`redis://app:pw@127.0.0.1:${server.port}`)
  await locks.acquire('a')
  await server.command('ACL', 'SETUSER', 'app', 'resetkeys', '~other')
  await assert.rejects(locks.close({ release: true }), { redisCode: 'NOPERM' })

  await server.command('ACL', 'SETUSER', 'app', '~*')
  await locks.close({ release: true })

  assert.deepEqual(await server.lockKeys(), [])
})

test('close({ release: true }) waits for the rollback of an aborted request', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url)
  const controller = new AbortController()
  const onGrant = () => {
    controller.abort('crossed')
    proxy.delay.request = 200
  }
  subscribe('dist-lock:grant', onGrant)
  t.after(() => unsubscribe('dist-lock:grant', onGrant))

  const request = locks.request('a', { signal: controller.signal }, assert.fail)
  await assert.rejects(request, (error) => error === 'crossed')
  // After this, the release is in flight.
  await new Promise(setImmediate)
  await locks.close({ release: true })

  assert.deepEqual(await redis.lockKeys(), [])
  assert.equal(locks.stats().waiting, 0)
})

test('close({ release: true }) aborts a running request before Redis replies', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url)
  let request
  const { signal } = await new Promise((held) => {
    request = locks.request('a', (lock) => new Promise(() => held(lock)))
  })
  let deliverReply
  proxy.delay.reply = new Promise((resolve) => (deliverReply = resolve))

  const closing = locks.close({ release: true })

  assert.equal(signal.aborted, true)
  await assert.rejects(request, { code: 'ERR_LOCK_CLOSED' })
  deliverReply()
  await closing
  assert.deepEqual(await redis.lockKeys(), [])
})

test('a release that waits for its client is published once, even if close({ release: true }) follows', async (t) => {
  const client = new Redis(redis.url)
  t.after(() => client.disconnect())
  const locks = distLock(client)
  const [lock] = await Promise.all([locks.acquire('a'), client.ping()])
  const outcomes = []
  const listen = ({ outcome }) => outcomes.push(outcome)
  subscribe('dist-lock:release', listen)
  t.after(() => unsubscribe('dist-lock:release', listen))
  client.disconnect(true)
  await once(client, 'reconnecting')

  await Promise.all([client.set('x', 1), lock.release(), locks.close({ release: true })])

  assert.deepEqual(outcomes, ['released'])
})

test('close({ release: true }) publishes no release for a grant that never reached its caller', async (t) => {
  const locks = distLock(redis.url)
  const published = []
  const listen = ({ resource }) => published.push(resource)
  subscribe('dist-lock:release', listen)
  t.after(() => unsubscribe('dist-lock:release', listen))
  const calls = Array.from({ length: 50 }, (_, at) => locks.acquire(`unread${at}`))
  await new Promise(process.nextTick)
  // Blocks the event loop until all are granted.
  while (locks.stats().held < calls.length);

  await Promise.allSettled([...calls, locks.close({ release: true })])

  assert.deepEqual(published, [])
  assert.deepEqual(await redis.lockKeys(), [])
})

test('close({ release: true }) waits for the rollbacks of an earlier close()', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url)
  await distLock(redis.url).acquire('a')
  const waiting = assert.rejects(locks.acquire('a'), { code: 'ERR_LOCK_CLOSED' })
  const isQueued = () => redis.command('ZCOUNT', 'dist-lock:queue:{lock:a}', 0, '+inf')
  await eventually(isQueued, 'it waits')
  proxy.delay.request = 200

  await Promise.all([locks.close(), waiting])
  await locks.close({ release: true })

  assert.equal(await isQueued(), 0)
})

test('close({ release: true }) releases a lock while the last other manager of its client closes', async (t) => {
  const client = new Redis({ host: redis.host, port: redis.port, lazyConnect: true })
  t.after(() => client.disconnect())
  const [one, other] = [distLock(client), distLock(client)]
  await Promise.all([one.acquire('a'), other.info()])
  await one.close()

  // The release waits for the buffered SET.
  await Promise.all([client.set('buffered', 1), one.close({ release: true }), other.close()])

  assert.equal(await redis.command('EXISTS', 'lock:a'), 0)
})

test('close({ release: true }) rejects if a release in flight fails, and can be retried', async (t) => {
  const server = await startRedis(t, { users: { app: 'on >pw ~* &* +@all' } })
  const proxy = await startProxy(t, server)
  const locks = distLock(proxy.url.replace('://', '://app:pw@'))
  const lock = await locks.acquire('a')
  await server.command('ACL', 'SETUSER', 'app', 'resetkeys', '~other')
  let pass
  proxy.delay.reply = new Promise((resolve) => (pass = resolve))
  const refused = assert.rejects(lock.release(), { redisCode: 'NOPERM' })
  await once(proxy, 'reply')

  const closing = locks.close({ release: true })
  pass()

  await Promise.all([refused, assert.rejects(closing, { redisCode: 'NOPERM' })])
  await server.command('ACL', 'SETUSER', 'app', '~*')
  await locks.close({ release: true })
  assert.deepEqual(await server.lockKeys(), [])
})

test('close({ release: true }) does not preempt a release that is backing off', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url)
  const lock = await locks.acquire('a')
  proxy.mode = 'hang up'
  const released = lock.release()
  // After five attempts, the backoff is long enough for close() to start within it.
  for (let tries = 0; tries < 5; tries += 1) await once(proxy, 'connection')
  proxy.mode = 'pass'

  await locks.close({ release: true })

  assert.equal(await released, true)
})
