// @ts-check
'use strict'

// Every public method on a real Redis, with one client of each family.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const { clientKinds } = require('../support/clients.js')
const { aborted } = require('../support/holders.js')
const { managerFor } = require('../support/manager.js')
const { fromCallback } = require('../support/outcome.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis()
const holderId = () => redis.command('HGET', 'lock:a', 'id')

for (const name of ['redis-3.1', 'redis-5', 'ioredis-5']) {
  const [kind] = clientKinds.filter((kind) => kind.name === name)

  /** @param {import('node:test').TestContext} t */
  async function open(t) {
    await redis.command('FLUSHALL')
    const client = kind.open(t, { host: '127.0.0.1', port: redis.port })
    await kind.ready(client)
    return managerFor(t, client, { ttl: 60_000 })
  }

  describe(name, () => {
    test('acquire holds a lock, extend prolongs it and release frees it', async (t) => {
      const locks = await open(t)
      const lock = await locks.acquire('a')
      assert.equal(await holderId(), lock.id)
      assert.equal(await locks.acquire('a', { timeout: 0 }), false)
      assert.equal(await lock.extend(600_000), true)
      assert.ok((await redis.command('PTTL', 'lock:a')) > 60_000)
      assert.equal(await lock.release(), true)
      assert.equal(await holderId(), null)
    })

    test('extendLock and releaseLock accept the id from getAcquiredLock', async (t) => {
      const locks = await open(t)
      await locks.acquire('a', 'me')
      const { id, owner } = await locks.getAcquiredLock('a')
      assert.equal(owner, 'me')
      assert.equal(await locks.extendLock('a', id, 600_000), true)
      assert.ok((await redis.command('PTTL', 'lock:a')) > 60_000)
      assert.equal(await locks.releaseLock('a', id), true)
      assert.equal(await holderId(), null)
    })

    test("version 2's methods report to callbacks", async (t) => {
      const locks = await open(t)
      const call = (method, ...args) => fromCallback((callback) => method(...args, callback))
      const lock = await call(locks.acquire, 'a', 'me')
      assert.equal((await call(locks.getAcquiredLock, 'a')).id, lock.id)
      assert.equal(await call(lock.extend, 600_000), true)
      assert.ok((await redis.command('PTTL', 'lock:a')) > 60_000)
      assert.equal(await call(locks.extendLock, 'a', lock.id, 60_000), true)
      assert.ok((await redis.command('PTTL', 'lock:a')) <= 60_000)
      await call(lock.release)
      await call(locks.releaseLock, 'a', (await call(locks.acquire, 'a')).id)
      assert.equal(await holderId(), null)
    })

    for (const method of ['request', 'lead']) {
      test(`${method} holds a lock during its callback`, async (t) => {
        const locks = await open(t)
        assert.ok(await locks[method]('a', holderId))
        assert.equal(await holderId(), null)
      })
    }

    test('forceRelease frees a lock and notifies its holder', async (t) => {
      const locks = await open(t)
      const { signal } = await locks.acquire('a')
      assert.equal(await locks.forceRelease('a'), true)
      assert.equal((await aborted(signal)).code, 'ERR_LOCK_LOST')
      assert.equal(await holderId(), null)
    })

    test('query, stats and info describe the manager and its locks', async (t) => {
      const locks = await open(t)
      const { held } = await locks.request('a', () => locks.query())
      assert.deepEqual([held.length, held[0].name, held[0].clientId], [1, 'a', locks.clientId])
      assert.equal(locks.stats().released, 1)
      assert.equal((await locks.info()).mode, 'queue')
    })

    test('close releases locks on request, and rejects later calls', async (t) => {
      const locks = await open(t)
      await locks.acquire('a')
      await locks.close({ release: true })
      assert.equal(await holderId(), null)
      await assert.rejects(locks.acquire('a'), { code: 'ERR_LOCK_CLOSED' })
    })
  })
}
