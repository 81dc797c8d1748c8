'use strict'

// Version 2's behaviour when Redis or the connection fails.

const assert = require('node:assert/strict')
const { callAsync, bothVersions, recordCall, normalize } = require('../support/both-versions.js')
const { startRedis } = require('../support/redis.js')

const { each, same, differs } = bothVersions()
// These tests concern dist-lock's own connection, so one kind of client is enough.
const ONE_CLIENT = { kinds: ['redis-3.1'] }

/** Calls the four methods in sequence. */
async function lockAndUnlock(locks, name) {
  const { id } = await callAsync(locks.acquire, name, 'me')
  const found = await callAsync(locks.getAcquiredLock, name)
  const extended = await callAsync(locks.extendLock, name, id, 5000)
  const released = await callAsync(locks.releaseLock, name, id)
  assert.deepEqual([found.id, extended, released], [id, true, true])
}

/** Starts an acquire and waits until its first attempt has found the lock busy. */
async function startWaiting({ locks, redis }) {
  await redis.command('HSET', 'lock:a', 'id', 'other', 'owner', 'other')
  const waiting = callAsync(locks.acquire, 'a')
  waiting.catch(() => {}) // The caller still sees a rejection when it awaits the promise.
  // This reply follows that of the first attempt, which was sent earlier.
  await callAsync(locks.getAcquiredLock, 'b')
  return { waiting }
}

each('all methods survive SCRIPT FLUSH', async ({ locks, redis }) => {
  await lockAndUnlock(locks, 'a')
  await redis.command('SCRIPT', 'FLUSH')
  await lockAndUnlock(locks, 'a')

  const { id } = await callAsync(locks.acquire, 'a')
  await redis.command('SCRIPT', 'FLUSH')
  assert.equal(await callAsync(locks.extendLock, 'a', id, 5000), true)
  await redis.command('SCRIPT', 'FLUSH')
  assert.equal(await callAsync(locks.releaseLock, 'a', id), true)
})

each('a waiter survives SCRIPT FLUSH', async (world) => {
  const { waiting } = await startWaiting(world)

  await world.redis.command('SCRIPT', 'FLUSH')
  await world.redis.command('DEL', 'lock:a')

  assert.equal((await waiting).key, 'lock:a')
})

each('when Redis is out of memory, only acquire fails', async ({ locks, redis }) => {
  const lock = await callAsync(locks.acquire, 'a')
  await redis.command('CONFIG', 'SET', 'maxmemory', '1')
  try {
    const call = await recordCall((callback) => locks.acquire('b', callback))
    assert.deepEqual(call.calls[0].args, ['refused by Redis: OOM'])

    assert.equal((await callAsync(locks.getAcquiredLock, 'a')).id, lock.id)
    assert.equal(await callAsync(lock.extend, 5000), true)
    assert.equal(await callAsync(lock.release), true)
  } finally {
    await redis.command('CONFIG', 'SET', 'maxmemory', '0')
  }
  await lockAndUnlock(locks, 'b')
})

each(
  'when Redis is out of memory, release and extend succeed in the same tick as a failing acquire',
  async (world) => {
    const { locks, redis } = world
    const [first, second] = [
      await callAsync(locks.acquire, 'a'),
      await callAsync(locks.acquire, 'b'),
    ]
    await redis.command('CONFIG', 'SET', 'maxmemory', '1')
    try {
      const [acquired, ...others] = await Promise.allSettled([
        callAsync(locks.acquire, 'c'),
        callAsync(first.extend, 5000),
        callAsync(second.release),
      ])

      assert.equal(normalize(acquired.reason), 'refused by Redis: OOM')
      assert.deepEqual(
        others.map(({ value }) => value),
        [true, true],
      )
      assert.deepEqual(await redis.command('KEYS', 'lock:*'), ['lock:a'])
    } finally {
      await redis.command('CONFIG', 'SET', 'maxmemory', '0')
    }
  },
)

each('when Redis is out of memory, acquiring a busy lock still returns false', async (world) => {
  const { locks, distLock, client, redis } = world
  await callAsync(locks.acquire, 'a')
  await redis.command('CONFIG', 'SET', 'maxmemory', '1')
  try {
    assert.equal(await callAsync(distLock(client, { maxRetries: 0 }).acquire, 'a'), false)
  } finally {
    await redis.command('CONFIG', 'SET', 'maxmemory', '0')
  }
})

same(
  'writes to a read-only replica fail with READONLY',
  async ({ t, locks, redis, distLock, open }) => {
    const replica = await startRedis(t, { replicaOf: redis })
    const { id } = await callAsync(locks.acquire, 'a', 'me')
    await replicated(replica, 'lock:a')
    const reading = distLock(open({ port: replica.port }), { maxRetries: 0 })

    const calls = [
      await recordCall((callback) => reading.acquire('b', callback)),
      await recordCall((callback) => reading.getAcquiredLock('a', callback)),
      await recordCall((callback) => reading.releaseLock('a', id, callback)),
      await recordCall((callback) => reading.extendLock('a', id, 1000, callback)),
    ]

    const refused = ['refused by Redis: READONLY']
    const { args } = calls[1].calls[0]
    assert.deepEqual(
      calls.map((call) => call.calls[0].args),
      [refused, args, refused, refused],
    )
    return calls
  },
  ONE_CLIENT,
)

async function replicated(replica, key) {
  while ((await replica.command('EXISTS', key).catch(() => 0)) === 0) {
    await new Promise((resolve) => setTimeout(resolve, 10))
  }
}

each(
  'calls during CLIENT PAUSE complete after it',
  async ({ locks, redis }) => {
    const lock = await callAsync(locks.acquire, 'a')
    await redis.command('CLIENT', 'PAUSE', '100')

    const [extended, other, found, released] = await Promise.all([
      callAsync(lock.extend, 5000),
      callAsync(locks.acquire, 'b'),
      callAsync(locks.getAcquiredLock, 'a'),
      callAsync(lock.release),
    ])

    assert.equal(extended, true)
    assert.equal(other.key, 'lock:b')
    assert.equal(found.id, lock.id)
    assert.equal(released, true)
  },
  ONE_CLIENT,
)

each(
  'a waiter survives CLIENT PAUSE',
  async (world) => {
    const { waiting } = await startWaiting(world)

    await world.redis.command('CLIENT', 'PAUSE', '100')
    await world.redis.command('DEL', 'lock:a')

    assert.equal((await waiting).key, 'lock:a')
  },
  ONE_CLIENT,
)

// Version 2 failed calls that were made before its client noticed the broken connection.
differs('a waiter survives a killed connection', async (world) => {
  const { waiting } = await startWaiting(world)

  await world.redis.command('CLIENT', 'KILL', 'TYPE', 'normal')
  await world.redis.command('DEL', 'lock:a')

  assert.equal((await waiting).key, 'lock:a')
})

differs('a waiter survives a restart', async (world) => {
  const { waiting } = await startWaiting(world)

  await world.redis.restart()

  assert.equal((await waiting).key, 'lock:a')
})

differs(
  'calls work immediately after the connection was killed',
  async ({ locks, redis }) => {
    await lockAndUnlock(locks, 'a')
    await redis.command('CLIENT', 'KILL', 'TYPE', 'normal')

    await lockAndUnlock(locks, 'a')
  },
  ONE_CLIENT,
)

differs(
  'calls in flight when the connection is killed still complete',
  async ({ locks, redis }) => {
    const lock = await callAsync(locks.acquire, 'a')

    for (let round = 0; round < 10; round++) {
      const [, extended, acquired, found] = await Promise.all([
        redis.command('CLIENT', 'KILL', 'TYPE', 'normal'),
        callAsync(lock.extend, 30000),
        callAsync(locks.acquire, `b${round}`),
        callAsync(locks.getAcquiredLock, 'a'),
      ])

      assert.equal(extended, true)
      assert.equal(acquired.key, `lock:b${round}`)
      assert.equal(found.id, lock.id)
    }
  },
  ONE_CLIENT,
)

differs(
  'calls made during a restart complete on the restarted server',
  async (world) => {
    const { locks, redis } = world
    const lock = await callAsync(locks.acquire, 'a')
    await redis.stop()

    const pending = Promise.all([
      callAsync(locks.acquire, 'a'),
      callAsync(lock.extend, 1000),
      callAsync(locks.getAcquiredLock, 'b'),
    ])
    await redis.start()

    const [acquired, extended, found] = await pending
    assert.equal(acquired.key, 'lock:a')
    assert.equal(extended, false)
    assert.equal(found, null)
  },
  ONE_CLIENT,
)

each('all methods work after a restart', async ({ locks, redis, client, kind }) => {
  await lockAndUnlock(locks, 'a')

  const again = new Promise((resolve) => client.once('ready', resolve))
  await redis.restart()
  await again
  await kind.command(client, 'ping')

  await lockAndUnlock(locks, 'a')
})
