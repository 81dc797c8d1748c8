'use strict'

// Passing a held lock to another process. `tests/core/adopt.rs` covers lost and delayed requests.

const assert = require('node:assert/strict')
const diagnostics = require('node:diagnostics_channel')
const { after, before, describe, test } = require('node:test')
const { inspect } = require('node:util')
const { submissions } = require('../../lib/binding/engine.js')
const { startCluster } = require('../support/cluster.js')
const { assertExpiry, badOption, block, never, twoManagers } = require('../support/holders.js')
const { managerFor } = require('../support/manager.js')
const { eventually } = require('../support/outcome.js')
const { sharedRedis, startRedis } = require('../support/redis.js')
const { startSentinels } = require('../support/sentinels.js')
const { hold, isFree } = require('../support/web-locks.js')

const redis = sharedRedis({
  users: {
    silent: 'on >secret ~* resetchannels +@all',
    classic: 'on >secret ~lock:* &* +@all',
    deaf: 'on >secret ~* &* +@all -subscribe',
  },
})
const asUser = (username) => ({ host: redis.host, port: redis.port, username, password: 'secret' })

const LONG = 600_000
const isLost = (error) => error.name === 'AbortError' && error.cause.code === 'ERR_LOCK_LOST'

const BACKENDS = {
  'memory:': () => 'memory:adopt',
  'one server': async (t) => (await startRedis(t)).url,
  Sentinel: async (t) => (await startSentinels(t, { sentinels: 1, replicas: 0 })).url,
  Cluster: async (t) => (await startCluster(t)).source,
}

for (const [backend, start] of Object.entries(BACKENDS)) {
  describe(`on ${backend}`, { concurrency: true }, () => {
    const cleanups = []
    let source
    let count = 0
    before(async () => (source = await start({ after: (cleanup) => cleanups.push(cleanup) })))
    after(() => Promise.all(cleanups.map((cleanup) => cleanup())))

    /** Three managers with separate connections and a key prefix of their own. */
    function open(t) {
      const keyPrefix = `lock:${++count}:`
      return [9001, 9002, 9003].map((connectTimeout) =>
        managerFor(t, source, { keyPrefix, connectTimeout, ttl: LONG }),
      )
    }

    test('exactly one adopter wins, with its own id and owner and a larger token', async (t) => {
      const [sender, ...workers] = open(t)
      const sent = await sender.acquire('a', 'sender')
      const adopt = (locks) => locks.acquire('a', { adopt: sent.id, owner: 'worker' })

      const [lock, ...others] = (await Promise.all([...workers, ...workers].map(adopt))).filter(
        Boolean,
      )

      const { id, owner } = await sender.getAcquiredLock('a')
      assert.deepEqual([id, owner, others], [lock.id, 'worker', []])
      assert.notEqual(lock.id, sent.id)
      assert.ok(lock.fencingToken > sent.fencingToken)
    })

    test('the sender is notified, and can neither extend nor release the lock', async (t) => {
      const [sender, worker] = open(t)
      const sent = await sender.acquire('a', { autoExtend: true })
      const lock = await worker.acquire('a', { adopt: sent.id })

      await eventually(() => sent.signal.aborted, 'the notification')
      assert.equal(sent.signal.reason.code, 'ERR_LOCK_LOST')
      assert.deepEqual([await sent.extend(LONG), await sent.release()], [false, false])
      assert.equal(await lock.release(), true)
    })

    test('closing the sender does not release the lock', async (t) => {
      const [sender, worker] = open(t)
      const lock = await worker.acquire('a', { adopt: (await sender.acquire('a')).id })
      await sender.close({ release: true })
      assert.equal(await lock.release(), true)
    })

    test("waiters keep their order, and the release ends the sender's minHold", async (t) => {
      const managers = open(t)
      const [sender, worker] = managers
      const sent = await sender.acquire('a', { minHold: LONG })
      const [order, waiters] = [[], []]
      for (const [at, locks] of managers.entries()) {
        waiters.push(locks.request('a', { timeout: 30_000 }, () => order.push(at)))
        const observer = managers.at(at - 1)
        await eventually(async () => (await observer.query()).pending.length > at, 'the waiter')
      }

      await worker.request('a', { adopt: sent.id }, () => order.push('adopter'))
      await Promise.all(waiters)

      assert.deepEqual(order, ['adopter', 0, 1, 2])
    })

    test('a stale id neither waits, nor takes a free lock, nor disturbs the holder', async (t) => {
      const [locks] = open(t)
      const { id: adopt } = await locks.acquire('a')
      await locks.releaseLock('a', adopt)
      const assertFails = async () => {
        assert.equal(await locks.acquire('a', { adopt }), false)
        assert.equal(await locks.request('a', { adopt, ifAvailable: true }, (lock) => lock), null)
        await assert.rejects(
          locks.request('a', { adopt }, never),
          (error) => isLost(error) && !inspect(error).includes(adopt),
        )
      }

      await assertFails()
      const holder = await locks.acquire('a', { timeout: 0 })
      await assertFails()

      assert.deepEqual([holder.state, await holder.release()], ['held', true])
    })

    test('a share or a permit cannot be adopted', async (t) => {
      const [sender, worker] = open(t)
      for (const options of [{ mode: 'shared' }, { permits: 1 }]) {
        const sent = await sender.acquire('a', options)
        assert.equal(await worker.acquire('a', { adopt: sent.id }), false)
        assert.equal(await sent.release(), true)
      }
    })

    test('a sender in the same manager is lost before the adopter starts', async (t) => {
      const [locks] = open(t)
      const sent = await locks.acquire('a', { autoExtend: true })
      const states = await locks.request('a', { adopt: sent.id }, (lock) => [
        sent.state,
        lock.state,
      ])
      assert.deepEqual(states, ['lost', 'held'])
    })
  })
}

test('without renewal, the key keeps the longer of the two TTLs', async (t) => {
  const { locks, other, pttl } = twoManagers(t, redis)
  for (const [sentTtl, ttl] of [
    [LONG, 10_000],
    [10_000, LONG],
  ]) {
    const since = performance.now()
    const sent = await other.acquire('a', { ttl: sentTtl })
    const lock = await locks.acquire('a', { adopt: sent.id, ttl })
    await assertExpiry(pttl('a'), LONG, since)
    await lock.release()
  }
})

test("with renewal, the key gets the adopter's TTL, within its maxHold and minHold", async (t) => {
  const { locks, other, pttl } = twoManagers(t, redis)
  for (const [name, options, expected] of [
    ['ttl', {}, 10_000],
    ['max', { maxHold: 5000 }, 5000],
    ['min', { minHold: 20_000 }, 20_000],
  ]) {
    const sent = await other.acquire(name, { ttl: LONG })
    const since = performance.now()
    await locks.request(name, { adopt: sent.id, ttl: 10_000, ...options }, () =>
      assertExpiry(pttl(name), expected, since),
    )
  }
})

test("the adopter's renewal and minHold apply", async (t) => {
  const { locks, other, pttl } = twoManagers(t, redis, { ttl: 2000 })
  const sent = await other.acquire('a', { ttl: 2000 })
  const renewed = await locks.acquire('a', { adopt: sent.id, autoExtend: true })
  assert.equal(await other.acquire('a', { timeout: 2500 }), false)

  const since = performance.now()
  await locks.request('a', { adopt: renewed.id, minHold: LONG }, () => {})
  await assertExpiry(pttl('a'), LONG, since)
})

test('a lock of version 2 and application data are left alone', async (t) => {
  const { locks, keyPrefix } = twoManagers(t, redis)
  await redis.command('HSET', `${keyPrefix}old`, 'id', 'x', 'owner', '')
  await redis.command('PEXPIRE', `${keyPrefix}old`, LONG)
  await redis.command('HSET', `${keyPrefix}hash`, 'id', 'x', 'fence', '1')
  await redis.command('SET', `${keyPrefix}string`, 'x')
  for (const name of ['old', 'hash', 'string']) {
    assert.equal(await locks.acquire(name, { adopt: 'x' }), false)
    assert.equal(await redis.command('EXISTS', keyPrefix + name), 1)
  }
})

test('an adoption that Redis rejects leaves the lock with its holder', async (t) => {
  const server = await startRedis(t)
  const { locks, other } = twoManagers(t, server)
  const [sent] = await Promise.all([other.acquire('a'), locks.info()])
  await server.command('CONFIG', 'SET', 'maxmemory', 1)
  await assert.rejects(locks.acquire('a', { adopt: sent.id }), { redisCode: 'OOM' })
  assert.deepEqual([sent.state, await sent.release()], ['held', true])
})

test('a reentrant manager checks the id, and lets inner requests use the adopted lock', async (t) => {
  const { locks, other } = twoManagers(t, redis, { reentrant: true })
  const { id: adopt } = await other.acquire('a')
  await locks.request('a', { adopt }, async ({ fencingToken }) => {
    await assert.rejects(locks.request('a', { adopt }, never), isLost)
    assert.equal(await locks.request('a', (inner) => inner.fencingToken), fencingToken)
  })
})

test('a request whose lock is adopted rejects', async (t) => {
  const { locks, other } = twoManagers(t, redis)
  const { open, done } = await hold(other, 'a')
  const rejected = assert.rejects(done, isLost)
  const lock = await locks.acquire('a', { adopt: (await locks.getAcquiredLock('a')).id })
  await rejected
  open()
  await other.close({ drain: true })
  assert.equal(await lock.release(), true)
})

/** Calls `listener` between each grant and its callback. */
function onGrant(t, listener) {
  diagnostics.subscribe('dist-lock:grant', listener)
  t.after(() => diagnostics.unsubscribe('dist-lock:grant', listener))
}

test('an abort after Redis has executed the adoption frees the lock despite minHold', async (t) => {
  const { locks, other } = twoManagers(t, redis)
  const { id: adopt } = await other.acquire('a', { minHold: LONG })
  const controller = new AbortController()
  onGrant(t, () => controller.abort(new Error('cancelled')))

  await assert.rejects(locks.request('a', { adopt, signal: controller.signal }, never), /cancelled/)

  assert.equal(await locks.acquire('a', { adopt }), false)
  await eventually(() => isFree(other, 'a'), 'the rollback')
})

test('a lock that is lost before the callback starts is not acquired again', async (t) => {
  const { locks, other } = twoManagers(t, redis, { maxHold: 1000 })
  const { id: adopt } = await other.acquire('a')
  onGrant(t, () => block(1050))
  await assert.rejects(locks.request('a', { adopt, ifAvailable: true }, never), isLost)
})

test('a grant that expires while the event loop is blocked is released, and rejects as lost', async (t) => {
  const { locks, other } = twoManagers(t, redis, { ttl: 1000 })
  const [a, b] = await Promise.all(['a', 'b'].map((name) => other.acquire(name, { ttl: LONG })))
  await locks.info()
  const rejections = [
    assert.rejects(locks.acquire('a', { adopt: a.id }), { name: 'LockLostError' }),
    assert.rejects(locks.request('b', { adopt: b.id, ifAvailable: true }, never), isLost),
  ]
  submissions.flush()
  block(2500)

  await Promise.all(rejections)
  for (const name of ['a', 'b']) assert.equal(await isFree(locks, name), true)
})

test('adopt is supported exactly where steal is', async (t) => {
  const quorum = await Promise.all([1, 2, 3].map(async () => (await startRedis(t)).url))
  for (const source of [asUser('silent'), asUser('classic'), quorum]) {
    const locks = managerFor(t, source, { nodeTimeout: 5000 })
    const sent = await locks.acquire('a')
    for (const options of [{ steal: true }, { adopt: sent.id }]) {
      await assert.rejects(locks.request('a', options, never), { code: 'ERR_LOCK_UNSUPPORTED' })
    }
    assert.equal(await sent.release(), true)
  }
  const locks = managerFor(t, asUser('deaf'))
  const sent = await locks.acquire('a')
  assert.equal(await locks.request('a', { adopt: sent.id }, () => sent.state), 'lost')
})

test('an id affects no other call of its batch, and undefined means no adoption', async (t) => {
  const { locks } = twoManagers(t, redis)
  const ids = ['🔒\0\ud800', undefined]
  const [stale, lock] = await Promise.all(ids.map((adopt) => locks.acquire('a', { adopt })))
  assert.deepEqual([stale, await lock.release()], [false, true])
})

for (const [method, conflict] of [
  ['acquire', 'TypeError'],
  ['request', 'NotSupportedError'],
]) {
  const call = (t, ...args) =>
    managerFor(t, 'memory:')[method](...args, method === 'request' ? never : undefined)

  test(`${method} rejects a bad id without showing it`, async (t) => {
    for (const adopt of ['', null, false, 7, ['secret'], { id: 'secret' }]) {
      await assert.rejects(
        call(t, 'a', { adopt }),
        badOption(TypeError, 'adopt', /string/, /^(?!.*secret)/),
      )
    }
    const largest = 'x'.repeat(4 * 1024 * 1024)
    await assert.rejects(
      call(t, 'a', { adopt: `${largest}x` }),
      badOption(RangeError, 'adopt', /4 MiB/, /^\d+ bytes/),
    )
    await assert.rejects(
      call(t, 'a', { adopt: largest, owner: largest }),
      badOption(RangeError, 'adopt', /8 MiB/, /^\d+ bytes/),
    )
  })

  test(`${method} refuses adopt with a list, shared mode, permits or steal`, async (t) => {
    for (const [name, options, message] of [
      [['a'], {}, /adopt.*list/],
      ['a', { mode: 'shared' }, /adopt.*shared/],
      ['a', { permits: 1 }, /adopt.*permits/],
      ['a', { steal: true }, /steal/],
    ]) {
      await assert.rejects(call(t, name, { ...options, adopt: 'x' }), { name: conflict, message })
    }
  })
}
