'use strict'

// minHold, lead, maxStall, lists, reentrancy, defaults and drain on each kind of backend.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const { BACKENDS, KINDS, open, startBackends } = require('../support/backends.js')
const { aborted, assertPending, block, never } = require('../support/holders.js')
const { managerFor } = require('../support/manager.js')
const { TIMING_SLACK, failure } = require('../support/outcome.js')
const { hold, isFree } = require('../support/web-locks.js')

startBackends()

const MIN_HOLD = 1000

for (const backend of BACKENDS) {
  describe(`on ${backend.name}`, { concurrency: true }, () => {
    test(`the mode is ${backend.isPolling ? 'classic' : 'queue'}`, async (t) => {
      const { mode } = await open(t, backend).locks.info()
      assert.equal(mode, backend.isPolling ? 'classic' : 'queue')
    })

    // A second permit would be available throughout.
    for (const { kind, names, options, needsScripts } of KINDS.filter(
      ({ capacity }) => capacity !== 2,
    )) {
      if (needsScripts && backend.isExclusiveOnly) {
        test(`a request for ${kind} fails at once and says why`, async (t) => {
          const { locks, other } = open(t, backend)
          const requested = locks.request(names, { ...options, minHold: 600_000 }, never)
          const { code, message } = await failure(requested, 0)
          assert.equal(code, 'ERR_LOCK_UNSUPPORTED')
          assert.match(message, /quorum|Redlock|script|permission/i)
          assert.equal(await isFree(other, 'a'), true)
        })
        continue
      }

      // The release shortens the key's TTL in one case, and the grant lengthens it in the other.
      for (const ttl of [60_000, MIN_HOLD / 2]) {
        test(`minHold keeps ${kind} with a ttl of ${ttl} busy, and no longer`, async (t) => {
          const { locks, other } = open(t, backend)
          await Promise.all([locks.info(), other.info()])
          const since = performance.now()
          await locks.request(names, { ...options, ttl, minHold: MIN_HOLD }, () => {})
          const waitFor = async (name) => {
            await other.request(name, { permits: options.permits }, () => {})
            const elapsed = performance.now() - since
            assert.ok(elapsed >= MIN_HOLD - 2, `${name} was free after ${elapsed} ms`)
            assert.ok(elapsed < MIN_HOLD + 1000 + TIMING_SLACK, `${name} took ${elapsed} ms`)
          }
          await Promise.all([names].flat().map(waitFor))
        })
      }

      test(`a request for ${kind} holds it, is reentrant and releases it`, async (t) => {
        const { locks, other } = open(t, backend, { reentrant: true })
        const { permits } = options
        const isAvailable = (name) => other.request(name, { permits, ifAvailable: true }, Boolean)
        await locks.request(names, options, (outer) =>
          locks.request(names, options, async (inner) => {
            assert.deepEqual([inner.state, inner.fencingToken], ['held', outer.fencingToken])
            for (const name of [names].flat()) assert.equal(await isAvailable(name), false)
          }),
        )
        for (const name of [names].flat()) assert.equal(await isAvailable(name), true)
      })
    }

    if (!backend.isExclusiveOnly) {
      test('minHold keeps one permit, and leaves the others usable', async (t) => {
        const { locks, other } = open(t, backend)
        const take = (minHold) =>
          other.request('a', { permits: 2, ifAvailable: true, minHold }, Boolean)
        await locks.request('a', { permits: 2, minHold: 600_000 }, () => {})
        assert.deepEqual([await take(0), await take(600_000), await take(0)], [true, true, false])
      })
    }

    test('lead campaigns again after a loss, and hands over when it steps down', async (t) => {
      const { locks, other } = open(t, backend)
      const controller = new AbortController()
      const events = []
      let successor
      await locks.lead('a', { signal: controller.signal, ttl: 2000 }, async (lock) => {
        events.push(lock.state)
        if (events.length === 1) {
          await other.releaseLock('a', (await other.getAcquiredLock('a')).id)
          return events.push((await aborted(lock.signal)).code)
        }
        successor = other.lead('a', () => events.push('successor'))
        await assertPending(successor, other)
        controller.abort()
        events.push('steps down')
      })
      await successor
      assert.deepEqual(events, ['held', 'ERR_LOCK_LOST', 'held', 'steps down', 'successor'])
    })

    test('defaults set the owner and the timeout', async (t) => {
      const { locks, other } = open(t, backend, { defaults: { owner: 'web-1', timeout: 0 } })
      await locks.acquire('a')
      assert.equal((await other.getAcquiredLock('a')).owner, 'web-1')
      const error = await failure(locks.request('a', never), 0)
      assert.equal(error.cause.code, 'ERR_LOCK_TIMEOUT')
    })

    test('close({ drain }) rejects waiters, and waits for the callback', async (t) => {
      const { locks, other } = open(t, backend)
      const running = await hold(locks, 'a')
      const waiting = locks.request('a', never)
      const closing = locks.close({ drain: true, release: true })
      await assert.rejects(waiting, { code: 'ERR_LOCK_CLOSED' })
      assert.equal(await running.lock.extend(60_000), true)
      await assertPending(closing, other)

      running.open()
      await Promise.all([closing, running.done])
      assert.equal(await isFree(other, 'a'), true)
    })
  })
}

test('on Cluster, a list across hash slots needs inTurn', async (t) => {
  const locks = managerFor(t, BACKENDS.find(({ name }) => name === 'Cluster').source)
  const [names, minHold] = [['a', 'b'], 600_000]
  const { message } = await failure(locks.request(names, { minHold }, never), 0)
  assert.match(message, /slot/i)

  await locks.request(names, { minHold, inTurn: true }, () => {})
  for (const name of names) assert.equal(await isFree(locks, name), false)
})

// One test, because a blocked event loop affects all of them.
test('on each backend, a hung holder loses the locks that have a maxStall, and only those', async (t) => {
  const holders = await Promise.all(
    BACKENDS.map(async (backend) => {
      const { locks, other } = open(t, backend, { ttl: 1500 })
      const limited = await hold(locks, 'a', { maxStall: 100 })
      return { name: backend.name, other, limited, unlimited: await hold(locks, 'b') }
    }),
  )
  block(2500)

  for (const { name, other, limited, unlimited } of holders) {
    assert.deepEqual([name, limited.lock.state, unlimited.lock.state], [name, 'lost', 'held'])
    await assert.rejects(limited.done, { message: /maxStall/ })
    assert.ok(await other.acquire('a', { timeout: 5000 }), name)
    unlimited.open()
    await unlimited.done
  }
})
