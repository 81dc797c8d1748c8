'use strict'

// The manager option `reentrant`, and the warnings about nested requests.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const { setImmediate: turn, setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const {
  assertExpiry,
  assertPending,
  badOption,
  block,
  never,
  twoManagers,
} = require('../support/holders.js')
const { managerFor } = require('../support/manager.js')
const { eventually } = require('../support/outcome.js')
const { sharedRedis } = require('../support/redis.js')
const { deferred, hold, isAbort, isFree } = require('../support/web-locks.js')

const redis = sharedRedis()

const reentrant = (t) => twoManagers(t, redis, { reentrant: true })
const tokenOf = (lock) => lock.fencingToken

/** Makes concurrent requests for `a`, and returns the order in which they start (+) and end (-). */
async function interleaving(locks, allOptions) {
  const events = []
  const work = async (number) => {
    events.push(`+${number}`)
    await turn()
    events.push(`-${number}`)
  }
  await Promise.all(allOptions.map((options, at) => locks.request('a', options, () => work(at))))
  return events.join(' ')
}

describe('a reentrant manager', { concurrency: 4 }, () => {
  test('runs nested requests under the same lock and fencing token', async (t) => {
    const { locks, other } = reentrant(t)
    await locks.request('a', async (outer) => {
      await sleep(1)
      const token = await locks.request('b', () =>
        locks.request('a', () => locks.request('a', tokenOf)),
      )
      assert.equal(token, outer.fencingToken)
      assert.deepEqual([outer.state, await isFree(other, 'a')], ['held', false])
    })
    assert.equal(await isFree(other, 'a'), true)
  })

  test('keeps the lock until inner callbacks that were not awaited have settled', async (t) => {
    const { locks, other } = reentrant(t)
    const [started, end] = [deferred(), deferred()]
    const outer = locks.request('a', () => {
      locks.request('a', () => (started.open(), end.promise))
      return 'result'
    })
    await started.promise
    await assertPending(outer, locks)
    assert.equal(await isFree(other, 'a'), false)

    end.open()
    assert.equal(await outer, 'result')
    assert.equal(await isFree(other, 'a'), true)
  })

  test("lets a queued inner request use the list's other names after the outer callback has returned", async (t) => {
    const { locks } = reentrant(t)
    let queued
    await locks.request(['a', 'b'], () => {
      locks.request('a', () => turn())
      queued = locks.request('a', () => isFree(locks, 'b'))
    })
    assert.equal(await queued, true)
  })

  test('passes the error of an inner callback to its caller, which keeps the lock', async (t) => {
    const { locks } = reentrant(t)
    await locks.request('a', async (outer) => {
      const failing = locks.request('a', () => Promise.reject(new Error('failed')))
      await assert.rejects(failing, /failed/)
      assert.equal(await locks.request('a', tokenOf), outer.fencingToken)
    })
  })

  const SHARED = { mode: 'shared' }
  const PERMIT = { permits: 2 }
  for (const [title, outer, inner, expected] of [
    ['exclusive inner requests one at a time', {}, [{}, {}, {}], '+0 -0 +1 -1 +2 -2'],
    ['shared inner requests together', SHARED, [SHARED, SHARED], '+0 +1 -0 -1'],
    ['shared and exclusive inner requests apart', {}, [SHARED, {}, SHARED], '+0 -0 +1 -1 +2 -2'],
    ['inner requests for a permit one at a time', PERMIT, [PERMIT, PERMIT], '+0 -0 +1 -1'],
    ['an inner steal like an exclusive request', {}, [{}, { steal: true }], '+0 -0 +1 -1'],
  ]) {
    test(`runs ${title}`, async (t) => {
      const { locks } = reentrant(t)
      assert.equal(await locks.request('a', outer, () => interleaving(locks, inner)), expected)
    })
  }

  test('honours ifAvailable, timeout and signal while a sibling runs', async (t) => {
    const { locks } = reentrant(t)
    await locks.request('a', async () => {
      const sibling = await hold(locks, 'a')
      assert.equal(await isFree(locks, 'a'), false)
      await assert.rejects(locks.request('a', { timeout: 10 }, never), { name: 'TimeoutError' })
      const controller = new AbortController()
      const waiting = locks.request('a', { signal: controller.signal }, never)
      controller.abort('stop')
      await assert.rejects(waiting, (reason) => reason === 'stop')

      sibling.open()
      await sibling.done
      assert.equal(await isFree(locks, 'a'), true)
    })
  })

  test('ignores the ttl and owner of an inner request', async (t) => {
    const { locks, other, pttl } = reentrant(t)
    const since = performance.now()
    await locks.request('a', { ttl: 600_000, owner: 'outer' }, () =>
      locks.request('a', { ttl: 1000, owner: 'inner' }, async () => {
        assert.equal((await other.getAcquiredLock('a')).owner, 'outer')
        await assertExpiry(pttl('a'), 600_000, since)
      }),
    )
  })

  test('queues a request from a context that has ended', async (t) => {
    const { locks, other } = reentrant(t)
    const go = deferred()
    let late
    await locks.request('a', () => {
      late = go.promise.then(() => locks.request('a', tokenOf))
    })
    const holder = await hold(locks, 'a')
    go.open()
    await assertPending(late, other)
    holder.open()
    assert.ok((await late) > holder.lock.fencingToken)
  })

  test('queues an unrelated request of the same process', async (t) => {
    const { locks, other } = reentrant(t)
    const holder = await hold(locks, 'a')
    const unrelated = locks.request('a', tokenOf)
    await assertPending(unrelated, other)
    holder.open()
    assert.ok((await unrelated) > holder.lock.fencingToken)
  })

  test('does not share its lock with acquire or with another manager', async (t) => {
    const { locks, keyPrefix } = reentrant(t)
    const second = managerFor(t, redis.url, { keyPrefix, reentrant: true })
    await locks.request('a', async () => {
      assert.equal(await locks.acquire('a', { timeout: 0 }), false)
      assert.equal(await isFree(second, 'a'), false)
    })
  })

  test('takes a new lock if the same name is now another key or database', async (t) => {
    const client = new (require('ioredis-5'))(redis.url)
    t.after(() => client.disconnect())
    const options = { keyPrefix: 'before:', reentrant: true }
    const locks = managerFor(t, client, options)
    await locks.request('a', async (outer) => {
      options.keyPrefix = 'after:'
      assert.notEqual(await locks.request('a', tokenOf), outer.fencingToken)
      options.keyPrefix = 'before:'
      await client.select(1)
      assert.notEqual(await locks.request('a', tokenOf), outer.fencingToken)
    })
  })

  test('runs a name or a list under a list that includes it', async (t) => {
    const { locks } = reentrant(t)
    await locks.request(['a', 'b', 'c'], async (outer) => {
      const [a, b, c] = outer.locks.map(tokenOf)
      assert.equal(await locks.request('b', tokenOf), b)
      assert.deepEqual(await locks.request(['c', 'a'], (inner) => inner.locks.map(tokenOf)), [c, a])
    })
  })

  /** Turns a deadlock into a failure. */
  const LIMIT = { timeout: 10_000 }

  test('runs a returned lazy thenable under the lock', async (t) => {
    const { locks } = reentrant(t)
    const query = {
      // oxlint-disable-next-line unicorn/no-thenable
      then: (...handlers) => locks.request('a', LIMIT, () => 'ran').then(...handlers),
    }
    assert.equal(await locks.request('a', () => query), 'ran')
  })

  for (const [title, end] of [
    ['returned', (token) => token],
    ['thrown', (token) => Promise.reject(token)],
  ]) {
    test(`keeps a list available to its inner requests after its callback has ${title}`, async (t) => {
      const { locks, other } = reentrant(t)
      let inner
      const outer = locks.request(['a', 'b'], (list) => {
        inner = locks.request('a', () => turn().then(() => locks.request('b', LIMIT, tokenOf)))
        return end(list.fencingToken)
      })
      assert.equal(await outer.catch((token) => token), await inner)
      assert.equal(await isFree(other, ['a', 'b']), true)
    })
  }

  test('queues a request from a callback that the returned outer one does not wait for', async (t) => {
    const { locks } = reentrant(t)
    const requested = deferred()
    let job
    const token = await locks.request('a', (outer) => {
      locks.request('a', () => requested.promise)
      job = locks.request('job', () => (requested.open(), locks.request(['a', 'b'], tokenOf)))
      return outer.fencingToken
    })
    assert.ok((await job) > token)
  })

  test('reserves no lock for an inner list that waits', async (t) => {
    const { locks } = reentrant(t)
    const order = []
    await locks.request(['a', 'b'], () =>
      Promise.all([
        locks.request('a', () => locks.request('b', LIMIT, () => order.push('nested'))),
        locks.request(['a', 'b'], () => order.push('list')),
        locks.request('a', () => order.push('later')),
      ]),
    )
    assert.deepEqual(order, ['nested', 'list', 'later'])
  })

  for (const [title, outer, name, inner] of [
    ['an exclusive request inside a shared one', SHARED, 'a', {}],
    ['another number of permits', PERMIT, 'a', { permits: 3 }],
    ['a permit inside an exclusive request', {}, 'a', PERMIT],
    ['an exclusive request inside a permit', PERMIT, 'a', {}],
    ['a list of which only a part is held', {}, ['a', 'b'], {}],
  ]) {
    test(`rejects ${title} with ERR_LOCK_DEADLOCK`, async (t) => {
      const { locks } = reentrant(t)
      await locks.request('a', outer, async (lock) => {
        const deadlock = { name: 'LockError', code: 'ERR_LOCK_DEADLOCK', resource: name }
        await assert.rejects(locks.request(name, inner, never), { ...deadlock, message: /'a'/ })
        assert.equal(lock.state, 'held')
      })
    })
  }

  test('rejects an inner minHold above the outer one', async (t) => {
    const { locks } = reentrant(t)
    await locks.request('a', { minHold: 1000 }, async () => {
      assert.equal(await locks.request('a', { minHold: 1000 }, () => 'ran'), 'ran')
      const isExpected = badOption({ name: 'NotSupportedError' }, 'minHold', /1000/, /1001/)
      await assert.rejects(locks.request('a', { minHold: 1001 }, never), isExpected)
    })
  })

  test('rejects the outer, the running and the waiting request when the lock is lost', async (t) => {
    const { locks, other } = reentrant(t)
    const started = deferred()
    const outer = locks.request('a', async () => {
      const running = await hold(locks, 'a')
      started.open({ running, waiting: locks.request('a', never) })
      await new Promise(() => {})
    })
    const { running, waiting } = await started.promise
    const rejections = [outer, running.done, waiting].map((one) => assert.rejects(one, isAbort))
    await Promise.all([other.forceRelease('a'), ...rejections])
    assert.equal(running.lock.signal.aborted, true)
  })

  test('must be configured with a boolean', async () => {
    const requesting = async () => distLock('memory:', { reentrant: 1 }).request('a', never)
    await assert.rejects(requesting, badOption(TypeError, 'reentrant', /boolean/, /1/))
  })
})

describe('DIST_LOCK_LONG_WAIT', { concurrency: true }, () => {
  const ttl = 1000
  /** By this time, a wait behind one holder has caused the warning. */
  const LONG = 4.5 * ttl

  const warnings = []
  process.on('warning', (warning) => warnings.push(warning))
  const warningsFor = (name) =>
    warnings.filter((one) => one.code === 'DIST_LOCK_LONG_WAIT' && one.message.includes(name))

  test('a nested request keeps waiting, and causes one warning with the lock and the option', async (t) => {
    const { locks, other } = twoManagers(t, redis, { ttl })
    let inner
    await locks.request('nested', async () => {
      const since = performance.now()
      inner = Promise.all([1, 2].map((number) => locks.request('nested', () => number)))
      const warning = await eventually(() => warningsFor('nested')[0], 'the warning')
      assert.ok(performance.now() - since >= 2 * ttl)
      assert.match(warning.detail, /reentrant: true/)
      await sleep(1.2 * ttl)
      await assertPending(inner, other)
    })
    assert.deepEqual(await inner, [1, 2])
    assert.equal(warningsFor('nested').length, 1)
  })

  test('a long wait behind changing holders causes none', async (t) => {
    const { locks } = twoManagers(t, redis, { ttl })
    const request = () => locks.request('changing', () => sleep(LONG / 9))
    await Promise.all(Array.from({ length: 10 }, request))
    assert.deepEqual(warningsFor('changing'), [])
  })

  test('a request that was made before the grant of the holder causes none', async (t) => {
    const { locks } = twoManagers(t, redis, { ttl })
    const request = (duration) => locks.request('batch', { permits: 2 }, () => sleep(duration))
    await Promise.all([LONG, LONG, 0].map(request))
    assert.deepEqual(warningsFor('batch'), [])
  })

  test('a nested request causes one behind an older request, and beside a younger share', async (t) => {
    const { locks, other } = twoManagers(t, redis, { ttl })
    const options = { permits: 2 }
    const warned = eventually(() => warningsFor('mixed')[0], 'the warning')
    const foreign = await hold(other, 'mixed', options)
    const request = (work) => locks.request('mixed', options, work)
    let inner
    const outer = () => {
      inner = request(() => {})
      // The second request gets this permit, and the third keeps waiting ahead of the inner one.
      foreign.open()
      return warned
    }
    // Finished requests leave free slots, so that the manager lists the younger share first.
    await Promise.all(['x', 'y', 'z'].map((name) => locks.request(name, () => {})))

    await Promise.all([outer, () => warned, () => {}].map(request))

    await inner
    assert.equal(warningsFor('mixed').length, 1)
  })

  test('a long wait behind another manager causes none', async (t) => {
    const { locks, other } = twoManagers(t, redis, { ttl })
    const holder = await hold(other, 'foreign')
    const waiters = [1, 2].map(() => locks.request('foreign', () => {}))
    await Promise.all([...waiters, sleep(LONG).then(holder.open)])
    assert.deepEqual(warningsFor('foreign'), [])
  })

  test('on a reentrant manager, the advice is about a lost async context', async (t) => {
    const { locks } = twoManagers(t, redis, { ttl, reentrant: true })
    const holder = await hold(locks, 'contextless')
    const waiter = locks.request('contextless', () => {})
    const { detail } = await eventually(() => warningsFor('contextless')[0], 'the warning')
    assert.match(detail, /async context/)
    assert.doesNotMatch(detail, /reentrant: true/)
    holder.open()
    await waiter
  })
})

test('a job that starts its next run inside its callback causes one warning at depth 100', async (t) => {
  const { locks } = reentrant(t)
  const warnings = []
  process.on('warning', (one) => one.code === 'DIST_LOCK_DEEP_NESTING' && warnings.push(one))
  const poll = (name, runs) =>
    locks.request(name, () => {
      if (runs > 1) poll(name, runs - 1)
    })

  await locks.request('wide', () => Promise.all(Array.from({ length: 150 }, () => poll('wide', 2))))
  await poll('shallow', 99)
  await poll('outbox', 100)
  await poll('later', 250)

  await turn()
  assert.equal(warnings.length, 1)
  assert.match(warnings[0].message, /'outbox'/)
})

test('an inner request rejects if the lease expires while its callback blocks', async (t) => {
  const { locks } = reentrant(t)
  let inner

  const outer = locks.request('a', { maxHold: 1000 }, () => {
    inner = locks.request('a', () => block(1500))
    return inner
  })

  await assert.rejects(outer, { name: 'AbortError' })
  await assert.rejects(inner, { name: 'AbortError' })
})

test("the signal of a list inside a leader's callback aborts when the term ends", async (t) => {
  const { locks } = reentrant(t)
  const controller = new AbortController()

  const seen = await new Promise((resolve) => {
    const inner = (list) => {
      const { signal } = list
      const before = signal.aborted
      controller.abort('shutdown')
      resolve([before, signal.reason, list.state])
    }
    locks.lead('a', { signal: controller.signal }, () => locks.request(['a'], inner))
  })

  assert.deepEqual(seen, [false, 'shutdown', 'held'])
})
