'use strict'

// Guarantees 8 to 10 of docs/guarantees.md: a waiter gets the lock despite failures of other
// waiters, the holder, Pub/Sub or the server.

const assert = require('node:assert/strict')
const { beforeEach, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const { runChild } = require('../support/child.js')
const { TIMING_SLACK, eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { freePort, sharedRedis, startRedis } = require('../support/redis.js')
const {
  separateManager,
  range,
  queueKey,
  queued,
  recordAndRelease,
  time,
} = require('../support/queue.js')

/**
 * How long an unconfirmed provisional grant blocks the queue, and the heartbeat interval, in ms.
 */
const PROVISIONAL_TTL = 2000
const HEARTBEAT = 1000
const QUEUE = queueKey('a')

const redis = sharedRedis()
beforeEach(() => redis.command('FLUSHALL'))

/** Waits for a lock that its parent holds. */
async function waiter({ distLock, send, waitFor, url }) {
  const lock = await distLock(url).acquire('a')
  send('got', await lock.release())
  await waitFor('end')
  process.exit()
}

/** Holds a lock, then queues a child process and after it a waiter of this process. */
async function waitBehindAChild(t) {
  const locks = distLock(redis.url)
  const held = await locks.acquire('a', { ttl: 60000 })
  const child = runChild(t, { url: redis.url }, waiter)
  await queued(redis, 1)
  const waiting = locks.acquire('a')
  await queued(redis, 2)
  return { held, child, waiting }
}

test('a waiter whose process was killed is skipped', async (t) => {
  const { held, child, waiting } = await waitBehindAChild(t)

  await child.kill('SIGKILL')
  await redis.command('PING') // After this round trip, the server has seen the disconnect.
  await held.release()
  const next = await redis.command('HGET', 'lock:a', 'id')

  const { id, release } = await waiting
  assert.equal(next, id, 'the lock was granted to the dead waiter')
  assert.equal(await release(), true)
  assert.deepEqual(await redis.lockKeys(), [])
})

test('a stopped waiter delays the others by one provisional grant, and keeps waiting', async (t) => {
  const { held, child, waiting } = await waitBehindAChild(t)

  await child.kill('SIGSTOP')
  await held.release()
  const took = await time(waiting)
  await child.kill('SIGCONT')
  await queued(redis, 1)

  assert.ok(took < PROVISIONAL_TTL + HEARTBEAT + TIMING_SLACK, `${took} ms`)
  const { id, release } = await waiting
  assert.equal(await redis.command('HGET', 'lock:a', 'id'), id, 'the stopped process took it back')
  assert.equal(await release(), true)
  assert.deepEqual(await child.waitFor('got'), ['got', true])
  child.send('end')
})

test('a waiter gets the lock of a killed holder when its ttl expires', async (t) => {
  const ttl = 3000
  const child = runChild(
    t,
    { url: redis.url, ttl },
    async ({ distLock, send, waitFor, url, ttl }) => {
      const lock = await distLock(url, { ttl }).acquire('a')
      send('holds', lock.id)
      await waitFor('never')
    },
  )
  await child.waitFor('holds')
  const waiting = distLock(redis.url).acquire('a')
  await queued(redis, 1)

  await child.kill('SIGKILL')

  const took = await time(waiting)
  assert.ok(took < ttl + HEARTBEAT + TIMING_SLACK, `${took} ms`)
  assert.equal(await (await waiting).release(), true)
})

const FAILURES = {
  'DEL of the lock': () => redis.command('DEL', 'lock:a'),
  'DEL of the queue': async (held) => {
    await redis.command('DEL', QUEUE)
    await held.release()
  },
  FLUSHALL: () => redis.command('FLUSHALL'),
  'SCRIPT FLUSH': async (held) => {
    await redis.command('SCRIPT', 'FLUSH')
    await held.release()
  },
  'CLIENT KILL of the command connection': async (held) => {
    await redis.command('CLIENT', 'KILL', 'TYPE', 'normal', 'SKIPME', 'yes')
    await held.release()
  },
  'CLIENT KILL of the Pub/Sub connection': async (held) => {
    await redis.command('CLIENT', 'KILL', 'TYPE', 'pubsub')
    await held.release()
  },
  'CLIENT PAUSE': async (held) => {
    await redis.command('CLIENT', 'PAUSE', 500)
    await held.release()
  },
}

for (const [what, inject] of Object.entries(FAILURES)) {
  test(`waiters get the lock in order after ${what}`, async () => {
    const held = await separateManager(redis).acquire('a')
    const locks = distLock(redis.url)
    const order = []
    const turns = range(3).map((index) => recordAndRelease(order, index, locks.acquire('a')))
    await queued(redis, 3)

    await inject(held)

    const took = await time(Promise.all(turns))
    assert.ok(took < PROVISIONAL_TTL + HEARTBEAT + 2 * TIMING_SLACK, `${took} ms`)
    assert.deepEqual(order, range(3))
    assert.deepEqual(await redis.lockKeys(), [])
  })
}

test('waiters get the lock after Redis restarts without its data', async (t) => {
  const server = await startRedis(t)
  const locks = distLock(server.url)
  await locks.acquire('a', { ttl: 60000 })
  const waiting = range(3).map(() => locks.acquire('a'))
  await queued(server, 3)

  await server.restart()

  const served = waiting.map(async (waiter) => (await waiter).release())
  assert.deepEqual(await Promise.all(served), [true, true, true])
})

test('an out-of-memory server executes the release but not the handoff, and the waiter keeps waiting', async () => {
  const holder = await distLock(redis.url).acquire('a')
  const locks = separateManager(redis)
  const waiting = locks.acquire('a')
  await queued(redis, 1)

  await redis.command('CONFIG', 'SET', 'maxmemory', '1')
  try {
    assert.equal(await holder.release(), true)
    assert.equal(await redis.command('EXISTS', 'lock:a'), 0)
  } finally {
    await redis.command('CONFIG', 'SET', 'maxmemory', '0')
  }

  assert.equal(await (await waiting).release(), true)
})

for (const [what, [refuse, allow]] of Object.entries({
  'has too few replicas': [
    (server) => server.command('CONFIG', 'SET', 'min-replicas-to-write', 1),
    (server) => server.command('CONFIG', 'SET', 'min-replicas-to-write', 0),
  ],
  'is a replica': [
    async (server) => server.command('REPLICAOF', '127.0.0.1', await freePort()),
    (server) => server.command('REPLICAOF', 'NO', 'ONE'),
  ],
})) {
  test(`a waiter keeps waiting while the server ${what} and rejects writes`, async (t) => {
    const server = await startRedis(t)
    const holder = await distLock(server.url).acquire('a')
    const waiting = separateManager(server).acquire('a')
    await queued(server, 1)

    await refuse(server)
    await sleep(2 * HEARTBEAT)
    await allow(server)

    assert.equal(await holder.release(), true)
    assert.equal(await (await waiting).release(), true)
  })
}

test('a waiter keeps waiting if its queue is deleted and the server rejects writes', async (t) => {
  const server = await startRedis(t)
  const holder = await distLock(server.url).acquire('a', { ttl: 60000 })
  const waiting = separateManager(server).acquire('a')
  await queued(server, 1)

  const connection = await server.connect()
  await connection.command('MULTI')
  await connection.command('DEL', QUEUE)
  await connection.command('CONFIG', 'SET', 'min-replicas-to-write', 1)
  await connection.command('EXEC')
  const isRefused = async () => /NOREPLICAS/.test(await server.command('INFO', 'errorstats'))
  await eventually(isRefused, 'the waiter retries')
  await server.command('CONFIG', 'SET', 'min-replicas-to-write', 0)
  await queued(server, 1)

  assert.equal(await holder.release(), true)
  assert.equal(await (await waiting).release(), true)
})

test('a handoff is immediate after the fencing counter is lost and the clock is set back', async () => {
  for (const manager of [distLock(redis.url), separateManager(redis)]) {
    // The counter that a clock running an hour ahead would have left.
    await redis.command('SET', 'dist-lock:fence', (Date.now() + 3600_000) * 1000)
    const holder = await distLock(redis.url).acquire('a', { ttl: 60000 })
    const waiting = manager.acquire('a', { ttl: 60000 })
    await queued(redis, 1)

    await redis.command('DEL', 'dist-lock:fence')
    await holder.release()

    const took = await time(waiting)
    assert.ok(took < PROVISIONAL_TTL, `${took} ms`)
    await (await waiting).release()
  }
})

test('a waiter with a half-open connection gets the lock soon after its release', async (t) => {
  const proxy = await startProxy(t, redis)
  const holder = await distLock(redis.url).acquire('a', { ttl: 60000 })
  const waiting = distLock(proxy.url, { commandTimeout: 60000 }).acquire('a')
  await queued(redis, 1)
  // Waits for the first heartbeat.
  await sleep(HEARTBEAT)

  proxy.halfOpen()
  await holder.release()

  const took = await time(waiting)
  assert.ok(took < 2 * HEARTBEAT + TIMING_SLACK, `${took} ms`)
})

test('a briefly stalled server causes no reconnect storm', async (t) => {
  const server = await startRedis(t)
  const proxy = await startProxy(t, server)
  const [holder, waiter] = [distLock(server.url), distLock(proxy.url)]
  const held = await Promise.all(range(100).map((number) => holder.acquire(`${number}`)))
  const waiting = held.map((lock) => waiter.acquire(lock.resource))
  await sleep(2 * HEARTBEAT)
  const before = proxy.connections

  await server.pause()
  await sleep(1.5 * HEARTBEAT)
  server.resume()
  await Promise.all(held.map((lock) => lock.release()))
  await Promise.all(waiting)

  assert.ok(proxy.connections - before < 5, `${proxy.connections - before} new ones`)
})
