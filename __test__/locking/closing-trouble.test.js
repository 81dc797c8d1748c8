'use strict'

// What `locks.close({ release: true })` waits for when not everything goes well.

const assert = require('node:assert/strict')
const { subscribe, unsubscribe } = require('node:diagnostics_channel')
const { once } = require('node:events')
const { beforeEach, test } = require('node:test')
const Redis = require('ioredis-5')
const distLock = require('../..')
const { toSource } = require('../../lib/config/source.js')
const { eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const redis = sharedRedis()
beforeEach(() => redis.command('FLUSHALL'))

test('when close({ release: true }) fails, it has released all the locks that it can', async () => {
  const locks = distLock(redis.url)
  // More than are answered in one turn of the event loop.
  const names = Array.from({ length: 2000 }, (_, number) => `${number}`)
  await Promise.all(names.map((name) => locks.acquire(name)))
  const broken = names.filter((name) => name % 2 === 1)
  await redis.command('MSET', ...broken.flatMap((name) => [`lock:${name}`, 'not a lock']))

  await assert.rejects(locks.close({ release: true }), { redisCode: 'WRONGTYPE' })

  assert.equal(locks.stats().released, 1000)
})

test('close({ release: true }) that failed can be tried again, and releases what is left', async (t) => {
  const server = await startRedis(t, { users: { app: 'on >pw ~* &* +@all' } })
  const locks = distLock(`redis://app:pw@127.0.0.1:${server.port}`)
  await locks.acquire('a')
  await server.command('ACL', 'SETUSER', 'app', 'resetkeys', '~other')
  await assert.rejects(locks.close({ release: true }), { redisCode: 'NOPERM' })

  await server.command('ACL', 'SETUSER', 'app', '~*')
  await locks.close({ release: true })

  assert.deepEqual(await server.lockKeys(), [])
})

test('close({ release: true }) waits for the lock that an aborted request gives back', async (t) => {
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
  // Its release is on its way.
  await new Promise(setImmediate)
  await locks.close({ release: true })

  assert.deepEqual(await redis.lockKeys(), [])
  assert.equal(locks.stats().waiting, 0)
})

test('close({ release: true }) tells a running request before Redis answers', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url)
  let request
  const { signal } = await new Promise((held) => {
    request = locks.request('a', (lock) => new Promise(() => held(lock)))
  })
  let answer
  proxy.delay.reply = new Promise((resolve) => (answer = resolve))

  const closing = locks.close({ release: true })

  assert.equal(signal.aborted, true)
  await assert.rejects(request, { code: 'ERR_LOCK_CLOSED' })
  answer()
  await closing
  assert.deepEqual(await redis.lockKeys(), [])
})

test('close({ release: true }) leaves a lock whose time is over here to who has extended it', async () => {
  const locks = distLock(redis.url)
  const { id } = await locks.acquire('a', { ttl: 1000 })
  await distLock(redis.url, { commandTimeout: 4000 }).extendLock('a', id, 60_000)
  await eventually(() => locks.stats().lost === 1, 'it is over')

  await locks.close({ release: true })

  assert.deepEqual(await redis.lockKeys(), ['lock:a'])
})

test('close({ release: true }) tells all requests before it sends the first release', async (t) => {
  const locks = distLock(redis.url)
  const hold = (_, at) =>
    new Promise((held) => {
      locks.request(`${at}`, ({ signal }) => new Promise(() => held(signal))).catch(() => {})
    })
  const signals = await Promise.all(Array.from({ length: 3 }, hold))
  const begun = t.mock.method(require('../../lib/binding/engine.js'), 'begin')
  const before = []
  for (const signal of signals) signal.onabort = () => before.push(begun.mock.callCount())

  await locks.close({ release: true })

  assert.deepEqual(before, [0, 0, 0])
})

test('a release that waits for its client is published once, though close({ release: true }) follows', async (t) => {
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

test('close({ release: true }) publishes no release of a lock that nobody got', async (t) => {
  const locks = distLock(redis.url)
  const published = []
  const listen = ({ resource }) => published.push(resource)
  subscribe('dist-lock:release', listen)
  t.after(() => unsubscribe('dist-lock:release', listen))
  const calls = Array.from({ length: 50 }, (_, at) => locks.acquire(`unread${at}`))
  await new Promise(process.nextTick)
  // Meanwhile they are granted.
  while (locks.stats().held < calls.length);

  await Promise.allSettled([...calls, locks.close({ release: true })])

  assert.deepEqual(published, [])
  assert.deepEqual(await redis.lockKeys(), [])
})

test('a thousand releases that wait for their client do not each look at it', async (t) => {
  const client = new Redis(redis.url)
  t.after(() => client.disconnect())
  const written = client.set('x', 1)
  const source = toSource(client)

  const waits = new Set(Array.from({ length: 1000 }, () => source.caughtUp(10000)))

  assert.ok(waits.size < 10 && !waits.has(undefined), `${waits.size} waits`)
  await Promise.all([written, ...waits])
})

test('close({ release: true }) waits for what an earlier close() has ended to be undone', async (t) => {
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

test('and it releases a lock though the last other manager of its client closes meanwhile', async (t) => {
  const client = new Redis({ host: redis.host, port: redis.port, lazyConnect: true })
  t.after(() => client.disconnect())
  const [one, other] = [distLock(client), distLock(client)]
  await Promise.all([one.acquire('a'), other.info()])
  await one.close()

  // The release waits for this.
  await Promise.all([client.set('buffered', 1), one.close({ release: true }), other.close()])

  assert.equal(await redis.command('EXISTS', 'lock:a'), 0)
})

test('close({ release: true }) fails with a release that is under way, and can be tried again', async (t) => {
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

test('close({ release: true }) takes no lock from a release that waits for its next try', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url)
  const lock = await locks.acquire('a')
  proxy.mode = 'hang up'
  const released = lock.release()
  // By then, it pauses for a while between two tries.
  for (let tries = 0; tries < 5; tries += 1) await once(proxy, 'connection')
  proxy.mode = 'pass'

  await locks.close({ release: true })

  assert.equal(await released, true)
})
