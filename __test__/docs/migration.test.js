'use strict'

// Runs the blocks and table rows of the migration guide while the lock is free, busy and lost. They must keep the
// protections of the code that they replace.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const Redis = require('ioredis-5')
const { Mutex } = require('redis-semaphore')
const { default: Redlock } = require('redlock')
const { evaluate, exampleWith } = require('../support/blocks.js')
const { runChild } = require('../support/child.js')
const { never } = require('../support/holders.js')
const { managerFor } = require('../support/manager.js')
const { eventually } = require('../support/outcome.js')
const { read } = require('../support/pages.js')
const { startRedis } = require('../support/redis.js')

const PAGE = 'docs/migration.md'
const NAME = 'invoice:42'

/** Milliseconds for a duration that a test waits out, and for one that must not end. */
const [SHORT, LONG] = [1500, 20_000]
const SHORT_LEASE = { ttl: SHORT, maxHold: SHORT, maxStall: 500 }

/** Replaces the printed durations with `durations`, or else with `LONG`. It never adds an option. */
function withDurations(code, durations = {}) {
  const options = /\b(ttl|timeout|maxHold|maxStall): \d+/g
  return code.replace(options, (_, option) => `${option}: ${durations[option] ?? LONG}`)
}

/** The first code span on the right of the table row that has `old` on the left. */
function replacementFor(old) {
  const rows = [...read(PAGE).matchAll(/^\|([^|\n]*)\|[^`\n]*`([^`]*)`/gm)]
  return rows.find(([, left]) => left.includes(old))?.[2] ?? assert.fail(`no row has ${old}`)
}

function runRow(old, variables, durations) {
  return evaluate(`return ${withDurations(replacementFor(old), durations)}`, variables)
}

async function setUp(t, options) {
  const redis = await startRedis(t)
  return { redis, locks: managerFor(t, redis.url, options) }
}

const isLoss = (error) => (error.cause ?? error).code === 'ERR_LOCK_LOST'

/** Runs `code` in a process whose event loop hangs once `sendInvoice` or `callback` is called. */
function startHungHolder(t, url, code) {
  const data = { url, key: NAME, code: withDurations(code, SHORT_LEASE) }
  const child = runChild(t, data, ({ distLock, url, key, code }) => {
    const hang = () => {
      require('node:fs').writeSync(1, '["hung"]\n')
      require('./__test__/support/holders.js').block(Infinity)
    }
    const variables = { distLock, locks: distLock(url), key, a: key, b: 'other' }
    const { evaluate } = require('./__test__/support/blocks.js')
    return evaluate(`{${code}}`, { ...variables, sendInvoice: hang, callback: hang })
  })
  return child.waitFor('hung')
}

for (const { library, keyPrefix, isRenewed } of [
  { library: 'redlock', keyPrefix: 'locks:', isRenewed: false },
  { library: 'redis-semaphore', keyPrefix: 'mutex:', isRenewed: true },
]) {
  const key = keyPrefix + NAME
  const block = (text, { url }) => exampleWith(PAGE, text).replace('redis://localhost:6379', url)
  const before = (redis) => block(`from '${library}'`, redis)
  const after = (redis) => block(`'${keyPrefix}' })\n\n`, redis)
  const runAfter = (t, redis, sendInvoice, durations) =>
    evaluate(withDurations(after(redis), durations), {
      distLock: managerFor.bind(null, t),
      sendInvoice,
    })

  describe(`the block that replaces ${library}`, { concurrency: 3 }, () => {
    test('works under a free lock, and releases it', async (t) => {
      const redis = await startRedis(t)
      let keys

      await runAfter(t, redis, async () => (keys = await redis.lockKeys()))

      assert.deepEqual([keys, await redis.lockKeys()], [[key], []])
    })

    test('rejects without working while the old block holds the lock', async (t) => {
      const redis = await startRedis(t)
      let outcome
      const sendInvoice = async () => {
        outcome = await runAfter(t, redis, never, { timeout: 0 }).catch((error) => error)
      }

      await evaluate(before(redis), { Redis, Redlock, Mutex, sendInvoice })

      assert.equal(outcome?.name, 'TimeoutError')
    })

    test("aborts the work's signal, and rejects, if the lock is revoked", async (t) => {
      const { redis, locks } = await setUp(t, { keyPrefix })
      let stopped
      const work = async (signal) => {
        await locks.forceRelease(NAME)
        await eventually(() => signal.aborted, 'the signal aborts')
      }

      const result = runAfter(t, redis, (id, options) => (stopped = work(options?.signal)))

      await assert.rejects(result, isLoss)
      await stopped
    })

    test('rejects if Redis loses the key, even if the work ends before the signal aborts', async (t) => {
      const redis = await startRedis(t)

      const result = runAfter(t, redis, () => redis.command('DEL', key))

      await assert.rejects(result, isLoss)
    })

    if (isRenewed) {
      test('renews the lock during slow work', async (t) => {
        const redis = await startRedis(t)

        const result = runAfter(t, redis, () => redis.renewed(key), { ttl: SHORT, maxHold: SHORT })

        await assert.doesNotReject(result)
      })
    } else {
      test('lets the lock expire, and rejects, if slow work ignores the signal', async (t) => {
        const { redis, locks } = await setUp(t, { keyPrefix })
        let nextHolder
        const work = () => (nextHolder = locks.acquire(NAME, { timeout: LONG }))

        await assert.rejects(runAfter(t, redis, work, SHORT_LEASE), isLoss)

        assert.ok(await nextHolder)
      })
    }

    test('lets the lock of a hung process expire', async (t) => {
      const { redis, locks } = await setUp(t, { keyPrefix })

      await startHungHolder(t, redis.url, after(redis))

      assert.ok(await locks.acquire(NAME, { timeout: LONG }))
    })
  })
}

describe('the table rows', { concurrency: 4 }, () => {
  for (const [old, limit] of [
    ['new Mutex', 1],
    ['new Semaphore', 5],
  ]) {
    test(`${old} admits only ${limit} beyond the TTL, and signals a loss`, async (t) => {
      const { locks } = await setUp(t, { ttl: SHORT })
      const acquire = (timeout) => runRow(old, { locks, key: NAME }, { ttl: SHORT, timeout })

      const held = await Promise.all(Array.from({ length: limit }, () => acquire(LONG)))
      assert.equal(await acquire(SHORT * 1.5), false)
      assert.ok(held.every((lock) => lock.remaining > 0))

      await locks.forceRelease(NAME)
      await eventually(() => held.every((lock) => lock.signal.aborted), 'the signals abort')
    })
  }

  for (const old of ['using', 'new Mutex', 'new Semaphore']) {
    test(`${old} lets the lock of a hung process expire`, async (t) => {
      const { redis, locks } = await setUp(t)

      await startHungHolder(t, redis.url, `await ${replacementFor(old)}.then(callback)`)

      assert.ok(await locks.acquire(NAME, { timeout: LONG }))
    })
  }

  for (const [loss, cause] of Object.entries({
    revoked: ({ locks }) => locks.forceRelease('b'),
    deleted: ({ redis }) => redis.command('DEL', 'lock:b'),
  })) {
    test(`using passes a signal that aborts if a lock is ${loss}`, async (t) => {
      const { redis, locks } = await setUp(t)
      const callback = t.mock.fn(() => cause({ redis, locks }))

      await assert.rejects(runRow('using', { locks, a: 'a', b: 'b', callback }), isLoss)

      assert.equal(callback.mock.calls[0].arguments[0].aborted, true)
    })
  }

  test('isAcquired is true only for a holder', async (t) => {
    const { locks } = await setUp(t)
    const released = await locks.acquire(NAME)
    await released.release()
    const lost = await locks.acquire(NAME)
    await locks.forceRelease(NAME)
    await eventually(() => lost.state === 'lost', 'the lock is lost')
    const held = await locks.acquire(NAME)
    const busy = await locks.acquire(NAME, { timeout: 0 })

    for (const [state, lock] of Object.entries({ released, lost, held, busy })) {
      assert.equal(await runRow('isAcquired', { lock }), lock === held, state)
    }
  })

  test('isAcquired stays true while renewal fails, until the lease ends', async (t) => {
    const { redis, locks } = await setUp(t)
    const lock = await locks.acquire(NAME, { ttl: 2 * SHORT, autoExtend: true })

    await redis.command('ACL', 'SETUSER', 'default', '-@scripting')

    await eventually(() => lock.state === 'suspect', 'a renewal fails')
    assert.equal(await runRow('isAcquired', { lock }), true)
    await eventually(() => lock.state === 'lost', 'the lease ends')
    assert.equal(await runRow('isAcquired', { lock }), false)
  })

  test('the test of lock.expiration is true once a waiter holds the lock', async (t) => {
    const { locks } = await setUp(t)
    const expired = await locks.acquire(NAME, { ttl: SHORT })
    const held = await locks.acquire(NAME)

    assert.equal(await runRow('lock.expiration', { lock: expired }), true)
    assert.equal(await runRow('lock.expiration', { lock: held }), false)
  })
})
