'use strict'

// A lock whose id was passed on: other processes keep it beyond the lease of the process that acquired it.
// `tests/simulation/passed_ids.rs` checks random sequences of such calls, and the writes in the background.
//
// Known limits that do not affect safety:
// - If `extendLock` is replaced with an asynchronous wrapper, and a lock is lost while its `extend` with a callback is
//   pending, the callback gets Redis's result. The lock object stays lost.
// - While a lock object's `extend` is pending inside a replaced `extendLock`, calls by id count as that object's.
// - After a release within `minHold`, or a failed one, extensions return `false` only until the lease record is swept.
// - A lock object whose record was swept before anybody noticed its lapse can be extended, but its `state` is `lost`.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { describe, test } = require('node:test')
const { setImmediate: turn, setTimeout: sleep } = require('node:timers/promises')
const { promisify } = require('node:util')
const { BACKENDS, KINDS, open, startBackends } = require('../support/backends.js')
const { runChild } = require('../support/child.js')
const { aborted, block } = require('../support/holders.js')
const { eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { startRedis } = require('../support/redis.js')

const [TTL, MINUTE, HOUR] = [2000, 60_000, 3_600_000]
const CONCURRENT = { concurrency: true }

startBackends()

/** Waits until the managers have connected, which may take longer than a TTL or a `connectTimeout`. */
function connect(...managers) {
  const isConnected = (manager) =>
    manager.getAcquiredLock('connects').then(
      () => true,
      () => false,
    )
  return Promise.all(
    managers.map((one) => eventually(() => isConnected(one), 'a connection', MINUTE)),
  )
}

/**
 * Returns a lock with a lease of `TTL` that `prolong` has extended in Redis. On a busy machine, a lock can
 * expire first. It is then acquired again.
 */
function acquireProlonged(locks, names, options, prolong) {
  const acquire = async () => {
    const lock = await locks.acquire(names, { ...options, ttl: TTL })
    if (await prolong(lock)) return lock
    assert.equal(lock.remaining, 0, 'a lock was not extended within its lease')
    await lock.release()
  }
  return eventually(acquire, 'an extension within the TTL', MINUTE)
}

/** A manager that connects to a server of its own through a proxy. */
async function setUp(t, options) {
  const redis = await startRedis(t)
  const proxy = await startProxy(t, redis)
  const { locks, keyPrefix } = open(t, { source: proxy.url }, options)
  await connect(locks)
  return {
    locks,
    proxy,
    pttl: () => redis.command('PTTL', `${keyPrefix}a`),

    /** Returns a lock that Redis has for a minute. Its lease has run out, but nothing has noticed. */
    async lapsed() {
      const prolong = ({ key }) => redis.command('PEXPIRE', key, MINUTE)
      const lock = await acquireProlonged(locks, 'a', {}, prolong)
      await sleep(TTL)
      return lock
    },

    /** Makes the process sweep the records of leases that have just expired. */
    async sweep() {
      await sleep(2 * TTL)
      await Promise.all(Array.from({ length: 200 }, (_, at) => locks.acquire(`other ${at}`)))
    },
  }
}

/** Replaces `extendLock` with a wrapper that calls it once `ready()` has resolved. Returns the wrapper's calls. */
function wrap(locks, ready = turn) {
  const { extendLock } = locks
  const calls = []
  locks.extendLock = (...args) => {
    calls.push(args)
    return ready().then(() => extendLock(...args))
  }
  return calls
}

async function assertStaysLost(lock, pttl) {
  assert.equal(await lock.extend(HOUR), false)
  assert.equal(await promisify(lock.extend)(HOUR), false)
  assert.ok((await pttl()) <= MINUTE, 'the extension has reached Redis')
  assert.equal(lock.state, 'lost')
}

describe('a lock whose id was passed on', CONCURRENT, () => {
  for (const backend of BACKENDS.filter(({ isInProcess }) => !isInProcess)) {
    for (const { kind, names, options, needsScripts } of KINDS) {
      if (needsScripts && backend.isExclusiveOnly) continue

      test(`is extended by id after its lease: ${kind} on ${backend.name}`, async (t) => {
        const { locks, other } = open(t, backend)
        await connect(locks, other)
        const extendAll = async (manager, lock) => {
          const extend = ({ resource, id }) => manager.extendLock(resource, id, MINUTE)
          return (await Promise.all((lock.locks ?? [lock]).map(extend))).every(Boolean)
        }
        const lock = await acquireProlonged(locks, names, options, (one) => extendAll(other, one))
        await aborted(lock.signal)

        assert.ok(await extendAll(locks, lock))
        assert.equal(await (await locks.getAcquiredLock('a')).extend(MINUTE), true)

        assert.equal(await lock.extend(MINUTE), false)
        assert.deepEqual([lock.state, lock.remaining], ['lost', 0])
      })
    }
  }

  test('is extended by id after its lock object was collected', async (t) => {
    const { url } = await startRedis(t)
    const program = async ({ distLock, send, until, url, ttl }) => {
      const [locks, other] = [distLock(url), distLock(url, { connectTimeout: 9000 })]
      await Promise.all([locks, other].map((manager) => manager.getAcquiredLock('connects')))
      let lock = await locks.acquire('a', { ttl })
      const { id } = lock
      await other.extendLock('a', id, 60_000)
      await new Promise((resolve) => setTimeout(resolve, ttl))
      let isCollected = false
      globalThis.registry = new FinalizationRegistry(() => (isCollected = true))
      globalThis.registry.register(lock)
      lock = undefined
      await until(() => globalThis.gc() ?? isCollected)
      send(await locks.extendLock('a', id, 60_000), locks.stats().held)
    }

    const { messages } = await runChild(t, { url, ttl: TTL }, program, ['--expose-gc'])

    assert.deepEqual(messages, [[true, 1]])
  })

  test('is extended by id if the first reply is lost', async (t) => {
    const { locks, proxy, pttl, lapsed } = await setUp(t)
    const { id } = await lapsed()
    proxy.mode = 'swallow replies'

    const extended = locks.extendLock('a', id, HOUR)
    await once(proxy, 'reply')
    proxy.mode = 'pass'
    proxy.hangUp()

    assert.equal(await extended, true)
    assert.ok((await pttl()) > MINUTE)
  })

  test('is released by a negative extension, which returns true', async (t) => {
    const { locks, pttl, lapsed } = await setUp(t)
    const { id } = await lapsed()

    assert.equal(await locks.extendLock('a', id, -1), true)

    assert.equal(await pttl(), -2)
  })

  test('is extended before a release of the same tick, but not after it', async (t) => {
    const { locks, lapsed } = await setUp(t)
    const { id } = await lapsed()
    const extend = () => locks.extendLock('a', id, HOUR)

    const results = await Promise.all([extend(), locks.releaseLock('a', id), extend()])

    assert.deepEqual(results, [true, true, false])
  })

  for (const record of ['kept', 'swept']) {
    describe(`if its lease record was ${record}`, CONCURRENT, () => {
      async function setUpLapsed(t, { isReported, options }) {
        const context = await setUp(t, options)
        const lock = await context.lapsed()
        if (isReported) assert.equal(lock.state, 'lost')
        if (record === 'swept') await context.sweep()
        return { ...context, lock }
      }

      test('can be extended through its object while nobody has noticed the lapse', async (t) => {
        const { locks, lock, pttl } = await setUpLapsed(t, { isReported: false })
        assert.equal(await (await locks.getAcquiredLock('a')).extend(MINUTE), true)

        assert.equal(await lock.extend(HOUR), true)

        assert.ok((await pttl()) > MINUTE)
      })

      for (const when of ['before', 'after']) {
        test(`cannot be extended through an object that was reported lost ${when} that`, async (t) => {
          const { locks, lock, pttl } = await setUpLapsed(t, { isReported: when === 'before' })
          if (when === 'after') assert.equal(lock.state, 'lost')

          await assertStaysLost(lock, pttl)
          const calls = wrap(locks)
          await assertStaysLost(lock, pttl)
          assert.equal(calls.length, 2)

          assert.equal(await locks.extendLock('a', lock.id, HOUR), true)
        })
      }

      test('is not extended while its release is retried', async (t) => {
        const options = { connectTimeout: 2000 }
        const { locks, lock, proxy } = await setUpLapsed(t, { isReported: true, options })
        proxy.mode = 'hang up'
        await assert.rejects(locks.releaseLock('a', lock.id))

        assert.equal(await locks.extendLock('a', lock.id, HOUR), false)
      })

      test('is not reported as extended if the new TTL runs out before the reply', async (t) => {
        const { locks, lock, proxy } = await setUpLapsed(t, { isReported: true })
        proxy.delay.reply = 200

        assert.equal(await locks.extendLock('a', lock.id, 200), false)
      })
    })
  }

  test('is not extended through an object that is lost while a wrapper delays the call', async (t) => {
    const { locks, lapsed, pttl } = await setUp(t)
    const lock = await lapsed()
    wrap(locks, () => turn().then(() => aborted(lock.signal)))

    assert.equal(await lock.extend(HOUR), false)

    assert.ok((await pttl()) <= MINUTE)
  })

  test('is extended by id while the extension of its lost object is pending', async (t) => {
    const { locks, lapsed } = await setUp(t)
    const lock = await lapsed()
    await aborted(lock.signal)

    const results = await Promise.all([lock.extend(HOUR), locks.extendLock('a', lock.id, HOUR)])

    assert.deepEqual(results, [false, true])
  })

  test('is extended before a release of the same tick, also if its acquire lost a reply', async (t) => {
    const { locks, proxy } = await setUp(t)
    proxy.mode = 'swallow replies'
    const acquiring = locks.acquire('a')
    await once(proxy, 'reply')
    proxy.mode = 'pass'
    proxy.hangUp()
    const lock = await acquiring

    const results = Promise.all([lock.extend(HOUR), lock.release()])
    // Both results are then delivered together.
    await new Promise(process.nextTick)
    block(100)

    assert.deepEqual(await results, [true, true])
  })

  test('is not extended by id if it is the lost lock of a request', async (t) => {
    const { locks, other } = open(t, BACKENDS[1])
    await connect(locks, other)
    let running
    const work = async (lock) => {
      const { id } = await other.getAcquiredLock('a')
      assert.equal(await other.extendLock('a', id, MINUTE), true)
      await aborted(lock.signal)
      return locks.extendLock('a', id, MINUTE)
    }

    const requested = locks.request('a', { maxHold: TTL }, (lock) => (running = work(lock)))

    await assert.rejects(requested)
    assert.equal(await running, false)
  })
})

// Not concurrent with the others, because it blocks the event loop.
test('an extension by id returns false if its TTL runs out behind a blocked event loop', async (t) => {
  const { locks, other } = open(t, BACKENDS[1])
  await connect(locks, other)
  const prolong = ({ id }) => other.extendLock('expired', id, MINUTE)
  const [expired, held, ofOther] = await Promise.all([
    acquireProlonged(locks, 'expired', {}, prolong),
    locks.acquire('held'),
    other.acquire('of other'),
  ])
  await aborted(expired.signal)

  const results = [expired, held, ofOther].map(({ resource, id }) =>
    locks.extendLock(resource, id, 100),
  )
  block(TTL)

  assert.deepEqual(await Promise.all(results), [false, false, true])
})
