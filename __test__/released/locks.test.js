'use strict'

const assert = require('node:assert/strict')
const { beforeEach, describe, test } = require('node:test')
const { sharedRedis } = require('../support/redis.js')
const { startProcess } = require('./process.js')
const { PAIRS, TODAY } = require('./versions.js')

const redis = sharedRedis()

for (const [version, otherVersion] of PAIRS) {
  describe(`a process of ${version.name} and one of ${otherVersion.name}`, () => {
    let one
    let other
    beforeEach(async (t) => {
      await redis.command('FLUSHALL')
      one = startProcess(t, version, redis.url)
      other = startProcess(t, otherVersion, redis.url)
    })

    test('hold a shared lock together and exclude writers', async () => {
      await one.take('a', 'reader', { mode: 'shared' })
      assert.ok(await other.take('a', 'another reader', { mode: 'shared', timeout: 0 }))
      const writing = other.take('a', 'writer')
      await one.sees('a', 'writer')
      assert.equal(await one.take('a', 'late reader', { mode: 'shared', timeout: 0 }), false)

      await other.release('another reader')
      assert.equal(await one.take('a', 'early writer', { timeout: 0 }), false)
      await one.release('reader')
      assert.ok(await writing)
    })

    test('share the permits of a semaphore', async () => {
      await one.take('a', 'first', { permits: 2 })
      await other.take('a', 'second', { permits: 2 })
      assert.equal(await one.take('a', 'too many', { permits: 2, timeout: 0 }), false)
      const waiting = other.take('a', 'third', { permits: 2 })
      await one.sees('a', 'third')

      await one.release('first')
      assert.ok(await waiting)
      await assert.rejects(other.take('a', 'in error', { permits: 3 }), /ERR_LOCK_PERMITS|permits/)
    })

    test('acquire multi-locks atomically', async () => {
      await one.take('b', 'holder')
      assert.equal(await other.take(['a', 'b'], 'both', { timeout: 0 }), false)
      const taking = other.take(['a', 'b'], 'both')
      await one.sees('b', 'both')
      assert.deepEqual(await redis.lockKeys(), ['lock:b'])

      await one.release('holder')
      assert.ok(await taking)
      assert.equal(await one.take('a', 'late', { timeout: 0 }), false)
      assert.equal(await other.release('both'), true)
      assert.ok(await one.take('a', 'late', { timeout: 0 }))
    })

    test("steal each other's locks and notify the holder", async () => {
      await one.run(request, 'a')
      const failing = one.run(({ kept }) => kept.failure)
      const stolen = await other.run(({ locks }) =>
        locks.request('a', { steal: true }, (lock) => lock.name),
      )

      assert.equal(stolen, 'a')
      assert.equal(await failing, 'AbortError')
    })

    test("force-release each other's locks and notify the holder", async () => {
      await one.take('a', 'holder')
      const lost = one.run(lossOf, 'holder')
      const waiting = other.take('a', 'next')
      await one.sees('a', 'next')
      assert.equal(await other.run(({ locks }) => locks.forceRelease('a')), true)

      assert.ok(await waiting)
      assert.equal(await lost, 'ERR_LOCK_LOST')
      assert.equal(await one.release('holder'), false)
    })

    test('extend a lock that the other has handed off', async () => {
      await one.take('a', 'holder')
      const waiting = other.take('a', 'next', { ttl: 20000 })
      await one.sees('a', 'next')
      await one.release('holder')
      await waiting
      // This release sets the TTL shortly after a handoff, overwriting any extension made in between.
      while ((await redis.command('PTTL', 'lock:a')) <= 2000);

      const extended = await other.run(({ kept }) => kept.next.extend(600000))
      assert.equal(extended, true)
      assert.ok((await redis.command('PTTL', 'lock:a')) > 500000)
      const { id } = await one.run(({ locks }) => locks.getAcquiredLock('a'))
      assert.equal(await one.run(({ locks }, id) => locks.extendLock('a', id, 50000), id), true)
      assert.ok((await redis.command('PTTL', 'lock:a')) <= 50000)
      assert.equal(await one.run(({ locks }, id) => locks.releaseLock('a', id), id), true)
    })

    test('renew a lock that the other has handed off', async () => {
      await one.take('a', 'holder')
      const waiting = other.take('a', 'next', { ttl: 3000, autoExtend: true })
      await one.sees('a', 'next')
      await one.release('holder')
      await waiting

      await redis.renewed('lock:a')
      await redis.renewed('lock:a')
      assert.equal(await other.run(({ kept }) => kept.next.state), 'held')
    })

    test('see each other’s holders and waiters', async () => {
      const token = await one.take('a', 'holder')
      const waiting = one.take('a', 'next')
      await one.sees('a', 'next')

      const seen = await other.run(async ({ locks }) => {
        const { held, pending } = await locks.query()
        const { key, owner, fencingToken } = await locks.getAcquiredLock('a')
        return { held, pending, lock: { key, owner, fencingToken } }
      })
      const clientId = await one.run(({ locks }) => locks.clientId)
      const [{ remaining, age: heldFor, ...held }] = seen.held
      const [{ age, ...pending }] = seen.pending
      const common = { name: 'a', mode: 'exclusive', clientId }
      assert.deepEqual(held, { ...common, owner: 'holder', fencingToken: token })
      assert.deepEqual(pending, { ...common, owner: 'next', position: 1 })
      assert.ok(remaining > 0 && age >= 0)
      if (otherVersion === TODAY) assert.ok(heldFor >= 0, 'the holder has an age')
      assert.deepEqual(seen.lock, { key: 'lock:a', owner: 'holder', fencingToken: token })
      await one.release('holder')
      await waiting
    })
  })
}

/**
 * Holds a lock indefinitely with request(), and stores the name of the error that ends it. Resolves once it
 * is held.
 */
function request({ locks, kept }, name) {
  return new Promise((resolve) => {
    const hold = () => new Promise(() => resolve())
    kept.failure = locks.request(name, hold).catch((error) => error.name)
  })
}

/** Waits until a lock is lost and returns the error code. */
function lossOf({ kept }, owner) {
  const { signal } = kept[owner]
  return new Promise((resolve) =>
    signal.addEventListener('abort', () => resolve(signal.reason.code)),
  )
}
