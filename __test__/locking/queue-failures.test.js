'use strict'

// Guarantees 8 to 10 of docs/guarantees.md: who waits gets the lock whatever becomes of others who wait, of
// its holder, of messages and of the server.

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

/** What a waiter that was granted the lock without hearing of it costs the others, and a beat. */
const OFFER = 2000
const BEAT = 1000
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

/** A lock that we hold, a child that waits for it, and us behind it. */
async function waitBehindAChild(t) {
  const locks = distLock(redis.url)
  const held = await locks.acquire('a', { ttl: 60000 })
  const child = runChild(t, { url: redis.url }, waiter)
  await queued(redis, 1)
  const waiting = locks.acquire('a')
  await queued(redis, 2)
  return { held, child, waiting }
}

test('a waiter whose process was killed is passed over', async (t) => {
  const { held, child, waiting } = await waitBehindAChild(t)

  await child.kill('SIGKILL')
  await redis.command('PING') // By its answer, the server has noticed.
  await held.release()
  const next = await redis.command('HGET', 'lock:a', 'id')

  const { id, release } = await waiting
  assert.equal(next, id, 'the dead one was given the lock')
  assert.equal(await release(), true)
  assert.deepEqual(await redis.lockKeys(), [])
})

test('a waiter whose process is stopped costs the others one offer, and waits on', async (t) => {
  const { held, child, waiting } = await waitBehindAChild(t)

  await child.kill('SIGSTOP')
  await held.release()
  const took = await time(waiting)
  await child.kill('SIGCONT')
  await queued(redis, 1)

  assert.ok(took < OFFER + BEAT + TIMING_SLACK, `${took} ms`)
  const { id, release } = await waiting
  assert.equal(await redis.command('HGET', 'lock:a', 'id'), id, 'the stopped process took it back')
  assert.equal(await release(), true)
  assert.deepEqual(await child.waitFor('got'), ['got', true])
  child.send('end')
})

test('a holder whose process was killed is followed at the end of its ttl', async (t) => {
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
  assert.ok(took < ttl + BEAT + TIMING_SLACK, `${took} ms`)
  assert.equal(await (await waiting).release(), true)
})

const TROUBLES = {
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
  'CLIENT KILL of commands': async (held) => {
    await redis.command('CLIENT', 'KILL', 'TYPE', 'normal', 'SKIPME', 'yes')
    await held.release()
  },
  'CLIENT KILL of messages': async (held) => {
    await redis.command('CLIENT', 'KILL', 'TYPE', 'pubsub')
    await held.release()
  },
  'CLIENT PAUSE': async (held) => {
    await redis.command('CLIENT', 'PAUSE', 500)
    await held.release()
  },
}

for (const [what, happens] of Object.entries(TROUBLES)) {
  test(`a wait goes on over ${what}, and ends with the lock`, async () => {
    const held = await separateManager(redis).acquire('a')
    const locks = distLock(redis.url)
    const order = []
    const turns = range(3).map((index) => recordAndRelease(order, index, locks.acquire('a')))
    await queued(redis, 3)

    await happens(held)

    const took = await time(Promise.all(turns))
    assert.ok(took < OFFER + BEAT + 2 * TIMING_SLACK, `${took} ms`)
    assert.deepEqual(order, range(3))
    assert.deepEqual(await redis.lockKeys(), [])
  })
}

test('a wait goes on over a restart of an empty Redis, and ends with the lock', async (t) => {
  const server = await startRedis(t)
  const locks = distLock(server.url)
  await locks.acquire('a', { ttl: 60000 })
  const waiting = range(3).map(() => locks.acquire('a'))
  await queued(server, 3)

  await server.restart()

  const served = waiting.map(async (waiter) => (await waiter).release())
  assert.deepEqual(await Promise.all(served), [true, true, true])
})

test('a server that is full refuses the grant and not the release, and the wait goes on', async () => {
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
  test(`a wait goes on while the server ${what} and so refuses to write`, async (t) => {
    const server = await startRedis(t)
    const holder = await distLock(server.url).acquire('a')
    const waiting = separateManager(server).acquire('a')
    await queued(server, 1)

    await refuse(server)
    await sleep(2 * BEAT)
    await allow(server)

    assert.equal(await holder.release(), true)
    assert.equal(await (await waiting).release(), true)
  })
}

test('a wait goes on though the queue is gone and the server refuses to write a new one', async (t) => {
  const server = await startRedis(t)
  const holder = await distLock(server.url).acquire('a', { ttl: 60000 })
  const waiting = separateManager(server).acquire('a')
  await queued(server, 1)

  const lines = await server.connect()
  await lines.command('MULTI')
  await lines.command('DEL', QUEUE)
  await lines.command('CONFIG', 'SET', 'min-replicas-to-write', 1)
  await lines.command('EXEC')
  const isRefused = async () => /NOREPLICAS/.test(await server.command('INFO', 'errorstats'))
  await eventually(isRefused, 'the waiter asks again')
  await server.command('CONFIG', 'SET', 'min-replicas-to-write', 0)
  await queued(server, 1)

  assert.equal(await holder.release(), true)
  assert.equal(await (await waiting).release(), true)
})

test('a waiter has the lock as soon as it is free though the last token was lost, and the clock set back', async () => {
  for (const manager of [distLock(redis.url), separateManager(redis)]) {
    // What an hour ahead leaves behind.
    await redis.command('SET', 'dist-lock:fence', (Date.now() + 3600_000) * 1000)
    const holder = await distLock(redis.url).acquire('a', { ttl: 60000 })
    const waiting = manager.acquire('a', { ttl: 60000 })
    await queued(redis, 1)

    await redis.command('DEL', 'dist-lock:fence')
    await holder.release()

    const took = await time(waiting)
    assert.ok(took < OFFER, `${took} ms`)
    await (await waiting).release()
  }
})

test('a waiter whose connection fell silent has the lock soon after it is free', async (t) => {
  const proxy = await startProxy(t, redis)
  const holder = await distLock(redis.url).acquire('a', { ttl: 60000 })
  const waiting = distLock(proxy.url, { commandTimeout: 60000 }).acquire('a')
  await queued(redis, 1)
  // By then it has beaten.
  await sleep(BEAT)

  proxy.halfOpen()
  await holder.release()

  const took = await time(waiting)
  assert.ok(took < 2 * BEAT + TIMING_SLACK, `${took} ms`)
})

test('a server that is slow for a moment is not slowed down by connections', async (t) => {
  const server = await startRedis(t)
  const proxy = await startProxy(t, server)
  const [holder, waiter] = [distLock(server.url), distLock(proxy.url)]
  const held = await Promise.all(range(100).map((number) => holder.acquire(`${number}`)))
  const waiting = held.map((lock) => waiter.acquire(lock.resource))
  await sleep(2 * BEAT)
  const before = proxy.connections

  await server.pause()
  await sleep(1.5 * BEAT)
  server.resume()
  await Promise.all(held.map((lock) => lock.release()))
  await Promise.all(waiting)

  assert.ok(proxy.connections - before < 5, `${proxy.connections - before} new ones`)
})
