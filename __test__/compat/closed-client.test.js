'use strict'

// Calls during and after closing the client.

const assert = require('node:assert/strict')
const { callAsync, bothVersions, recordCall } = require('../support/both-versions.js')

const { each, differs } = bothVersions()

const CLOSERS = ['quit', 'end']

for (const closer of CLOSERS) {
  each(
    `after ${closer}() every call promptly passes one error to its callback`,
    async ({ locks, client, kind }) => {
      const lock = await callAsync(locks.acquire, 'a')
      kind.closers[closer](client)

      const started = performance.now()
      const calls = [
        await recordCall((callback) => locks.acquire('b', callback)),
        await recordCall((callback) => locks.getAcquiredLock('a', callback)),
        await recordCall((callback) => locks.releaseLock('a', lock.id, callback)),
        await recordCall((callback) => locks.extendLock('a', lock.id, 1000, callback)),
        await recordCall((callback) => lock.release(callback)),
        await recordCall((callback) => lock.extend(1000, callback)),
      ]

      assert.ok(performance.now() - started < 5000)
      for (const { calls: called, returned } of calls) {
        assert.equal(returned, undefined)
        assert.equal(called.length, 1)
        const [{ args, sync }] = called
        assert.deepEqual([args.length, sync], [1, false])
        assert.match(args[0], /Error: /)
      }
    },
    // On 0.12 version 2 never called back, and with ioredis 5 it wrote to the closed socket.
    { kinds: ['redis-3.1'] },
  )

  differs(
    `after ${closer}() every call fails with ERR_LOCK_CLOSED`,
    async ({ locks, client, kind }) => {
      const lock = await callAsync(locks.acquire, 'a')

      kind.closers[closer](client)

      const closed = { name: 'LockError', code: 'ERR_LOCK_CLOSED' }
      await assert.rejects(locks.acquire('b'), closed)
      await assert.rejects(locks.getAcquiredLock('a'), closed)
      await assert.rejects(locks.releaseLock('a', lock.id), closed)
      await assert.rejects(locks.extendLock('a', lock.id, 1000), closed)
      await assert.rejects(lock.release(), closed)
      await assert.rejects(callAsync(lock.extend, 1000), closed)
    },
  )

  differs(
    `nothing is written to Redis after ${closer}()`,
    async ({ locks, client, kind, redis }) => {
      await callAsync(locks.acquire, 'a')
      kind.closers[closer](client)

      await assert.rejects(locks.acquire('b'))

      assert.deepEqual(await redis.lockKeys(), ['lock:a'])
    },
  )

  differs(`${closer}() rejects waiting acquires`, async ({ locks, client, kind }) => {
    const { id } = await callAsync(locks.acquire, 'a')
    const waiting = [1, 2, 3].map(() => callAsync(locks.acquire, 'a'))
    await callAsync(locks.extendLock, 'a', id, 30000)

    kind.closers[closer](client)

    for (const { reason } of await Promise.allSettled(waiting)) {
      assert.equal(reason.code, 'ERR_LOCK_CLOSED')
    }
  })

  differs(
    `${closer}() rejects calls that are waiting for a reply`,
    async ({ locks, client, kind, redis }) => {
      const { id } = await callAsync(locks.acquire, 'a')
      const other = await callAsync(locks.acquire, 'c')
      await redis.pause()
      try {
        const pending = [
          callAsync(locks.acquire, 'b'),
          callAsync(locks.getAcquiredLock, 'a'),
          callAsync(locks.releaseLock, 'a', id),
          callAsync(locks.extendLock, 'c', other.id, 1000),
        ]
        // The client's QUIT gets no reply either.
        kind.closers[closer](client)

        for (const { status, reason } of await Promise.allSettled(pending)) {
          assert.equal(status, 'rejected')
          assert.equal(reason.code, 'ERR_LOCK_CLOSED')
        }
      } finally {
        redis.resume()
      }
    },
  )
}

differs('a waiter that was rejected by quit() does not acquire the lock later', async (world) => {
  const { locks, client, kind, redis, distLock, open } = world
  const lock = await callAsync(distLock(open()).acquire, 'a')
  const waiting = callAsync(locks.acquire, 'a')
  await callAsync(locks.getAcquiredLock, 'a')

  kind.closers.quit(client)
  await assert.rejects(waiting)
  await callAsync(lock.release)

  assert.deepEqual(await redis.command('KEYS', 'lock:*'), [])
})

differs(
  'closing one client does not affect other managers',
  async ({ locks, distLock, client, kind, open }) => {
    const others = distLock(open())
    await Promise.all([callAsync(locks.acquire, 'a'), callAsync(others.acquire, 'b')])

    kind.closers.quit(client)
    await assert.rejects(locks.getAcquiredLock('b'))

    assert.equal((await callAsync(others.getAcquiredLock, 'b')).key, 'lock:b')
  },
)
