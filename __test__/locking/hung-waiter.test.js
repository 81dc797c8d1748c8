'use strict'

// A grant that a hung event loop does not receive is withdrawn, so that other processes can have the lock.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../../index.js')
const { runChild } = require('../support/child.js')
const { eventually } = require('../support/outcome.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis()

/** Starts a process with three waiters for `name`. Its event loop then blocks until `resume()`. */
async function startHungWaiters(t, name, method, options) {
  const data = { url: redis.url, name, method, options }
  const child = runChild(t, data, async ({ distLock, send, until, url, name, method, options }) => {
    // Far longer than the test may take, so that only a withdrawal frees the lock.
    const locks = distLock(url, { ttl: 600_000 })
    const use = async () => {
      if (method === 'request') return locks.request(name, options, (lock) => lock.state)
      const lock = await locks.acquire(method === 'several' ? [name, `${name}+`] : name, options)
      return lock && (await lock.release()) && 'held'
    }
    const results = Promise.all([use(), use(), use()])
    // A multi-lock has one call in the queue at a time.
    const count = method === 'several' ? 1 : 3
    await until(async () => (await locks.query()).pending.length >= count)
    send('hangs')
    require('node:fs').readSync(0, Buffer.alloc(1))
    send('results', await results)
  })
  await child.waitFor('hangs')
  return { resume: () => (child.send('resume'), child.waitFor('results')) }
}

for (const [kind, method, options] of [
  ['acquire', 'acquire', {}],
  ['request', 'request', {}],
  ['a shared lock', 'request', { mode: 'shared' }],
  ['a permit', 'acquire', { permits: 2 }],
  ['a multi-lock', 'several', {}],
]) {
  test(`hung waiters for ${kind} let others pass, and get the lock when they resume`, async (t) => {
    const locks = distLock(redis.url)
    const first = await locks.acquire(kind)
    const hung = await startHungWaiters(t, kind, method, options)

    await first.release()
    const healthy = await locks.acquire(kind, { timeout: 15_000 })

    assert.ok(healthy)
    const results = hung.resume()
    await eventually(async () => (await locks.query()).pending.length > 0, 'they queue again')
    assert.equal(await healthy.release(), true)
    assert.deepEqual(await results, ['results', ['held', 'held', 'held']])
  })
}

test('a withdrawn call keeps its deadline', async (t) => {
  const locks = distLock(redis.url)
  const first = await locks.acquire('deadline')
  const hung = await startHungWaiters(t, 'deadline', 'acquire', { timeout: 4000 })
  await first.release()
  const healthy = await locks.acquire('deadline', { timeout: 15_000 })

  assert.deepEqual(await hung.resume(), ['results', [false, false, false]])

  assert.equal(await healthy.release(), true)
})

test('a drained grant is not withdrawn while an earlier callback blocks the event loop', async (t) => {
  const { messages, errors } = await runChild(
    t,
    { url: redis.url },
    async ({ distLock, send, url }) => {
      const locks = distLock(url)
      const block = (ms) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms)
      const writer = await locks.acquire('drained')
      const readers = [3000, 0].map(async (ms) => {
        return await new Promise((resolve) =>
          locks.acquire('drained', { mode: 'shared' }, (_, lock) => (block(ms), resolve(lock))),
        )
      })
      await locks.query()
      writer.release()
      // Both grants are posted before the next drain.
      process.nextTick(block, 500)

      for (const lock of await Promise.all(readers))
        send(lock.acquireDelay < 3000, await lock.release())
    },
  )

  assert.equal(errors, '')
  assert.deepEqual(messages, [
    [true, true],
    [true, true],
  ])
})
