'use strict'

// Results are delivered through the event loop, which a program may block or re-enter from a
// callback.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../..')
const { runChild } = require('../support/child.js')
const { buildLoopRunner } = require('../support/event-loop.js')
const { eventually } = require('../support/outcome.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis()

test('a program that re-enters the event loop from a callback, as with deasync, gets all results', async (t) => {
  const runner = buildLoopRunner(t)
  if (!runner) return t.skip('there is no C compiler')
  const { messages } = await runChild(
    t,
    { url: redis.url, runner },
    ({ distLock, send, url, runner }) => {
      const runLoop = require(runner)
      const locks = distLock(url)
      const acquireNow = (name) => {
        let lock
        locks.acquire(name, (_, acquired) => (lock = acquired))
        while (!lock) {
          process._tickCallback()
          runLoop()
        }
        return lock
      }

      const order = []
      for (const name of ['a', 'b', 'c', 'd']) {
        locks.acquire(name, async (_, lock) => {
          order.push(name)
          if (name === 'b') order.push(acquireNow('within').owner)
          if (order.length < 5) return
          await lock.release()
          // After an `await`, too.
          send(order, acquireNow('at last').state)
        })
      }
    },
  )

  assert.deepEqual(messages, [[['a', 'b', 'c', 'd', ''], 'held']])
})

test('results keep their order across nested event loops', async (t) => {
  const runner = buildLoopRunner(t)
  if (!runner) return t.skip('there is no C compiler')
  const { messages } = await runChild(
    t,
    { url: redis.url, runner },
    async ({ distLock, send, until, url, runner }) => {
      const runLoop = require(runner)
      const locks = distLock(url)
      const order = []
      const acquire = (name, waitFor) => {
        locks.acquire(name, () => {
          order.push(name)
          waitFor?.()
        })
      }
      /** Starts both acquires, and runs the event loop until the first has completed. */
      const acquireNow = (name, other, waitFor) => {
        acquire(name)
        if (other) acquire(other, waitFor)
        while (!order.includes(name)) {
          process._tickCallback()
          runLoop()
        }
      }

      acquire('1', () => acquireNow('4', '5', () => acquireNow('8')))
      acquire('2', () => acquireNow('6', '7'))
      acquire('3')
      await until(() => order.length === 8)
      send(order.join(''))
    },
  )

  assert.deepEqual(messages, [['12345678']])
})

test('a nested event loop in a callback receives handoffs', async (t) => {
  const runner = buildLoopRunner(t)
  if (!runner) return t.skip('there is no C compiler')
  const locks = distLock(redis.url)
  const [first, second, third] = await Promise.all(
    ['first', 'second', 'third'].map((name) => locks.acquire(name)),
  )
  const waits = (number) =>
    eventually(async () => (await locks.query()).pending.length === number, `${number} wait`)
  const child = runChild(t, { url: redis.url, runner }, ({ distLock, send, url, runner }) => {
    const runLoop = require(runner)
    const locks = distLock(url)
    const got = {}
    const acquire = (name) => locks.acquire(name, (_, lock) => (got[name] = lock))
    const waitFor = (name) => {
      while (!got[name]) {
        process._tickCallback()
        runLoop()
      }
      send(name, got[name].state)
    }
    locks.acquire('first', () => {
      acquire('third')
      waitFor('second')
      waitFor('third')
    })
    acquire('second')
  })
  await waits(2)
  await first.release()
  await waits(2)
  await second.release()
  await child.waitFor('second')
  await third.release()

  await child.waitFor('third')
  assert.deepEqual((await child).messages, [
    ['second', 'held'],
    ['third', 'held'],
  ])
})

test('a nested event loop after an `await` receives a handoff', async (t) => {
  const runner = buildLoopRunner(t)
  if (!runner) return t.skip('there is no C compiler')
  const locks = distLock(redis.url)
  const first = await locks.acquire('handoff')
  const child = runChild(t, { url: redis.url, runner }, async ({ distLock, send, url, runner }) => {
    const runLoop = require(runner)
    const locks = distLock(url)
    let lock
    locks.acquire('handoff', (_, acquired) => (lock = acquired))
    // The nested loop then starts while a batch of results is being delivered.
    await Promise.all(Array.from({ length: 20 }, (_, at) => locks.acquire(`of many ${at}`)))
    send('waits')
    while (!lock) {
      process._tickCallback()
      runLoop()
    }
    send(lock.state)
  })
  await child.waitFor('waits')

  await first.release()

  await child.waitFor('held')
})

test('grants that expired on arrival after a blocked event loop are not counted as lost', async () => {
  const locks = distLock('memory:stale')
  const calls = Array.from({ length: 20 }, (_, at) => locks.acquire(`${at}`, { ttl: 1000 }))
  await new Promise(process.nextTick)

  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1100)
  // Reading the stats before the retries must not count them either.
  locks.stats()
  await Promise.all(calls)

  assert.equal(locks.stats().lost, 0)
})

test('grants that expired on arrival are not counted as lost if their calls are aborted in that turn', async () => {
  const locks = distLock('memory:stale and aborted')
  const controller = new AbortController()
  const acquireMany = (manager, length, signal) =>
    Array.from({ length }, (_, at) => manager.acquire(`${length} ${at}`, { ttl: 1000, signal }))
  // The 2000 earlier calls keep the tokio thread from retrying these at once.
  const others = distLock('memory:stale and aborted')
  const calls = [...acquireMany(others, 2000), ...acquireMany(locks, 100, controller.signal)]
  locks.acquire('in time', () => controller.abort())
  await new Promise(process.nextTick)

  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1100)
  await Promise.allSettled(calls)

  // On a busy machine, some are granted so late that they reach their callers.
  const { lost, acquired } = locks.stats()
  assert.ok(
    lost < acquired,
    `${lost} are lost, and ${acquired} were acquired, one of them with a long ttl`,
  )
})

test('aborting thousands of calls with undelivered results is fast', async () => {
  const locks = distLock('memory:unread')
  const controller = new AbortController()
  const options = { signal: controller.signal, timeout: 0 }
  await locks.acquire('a')
  const calls = Array.from({ length: 40_000 }, () => locks.acquire('a', options))
  await new Promise(process.nextTick)
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1000)
  const began = performance.now()

  controller.abort()

  // A linear search for each call would take half a minute.
  assert.ok(performance.now() - began < 5000)
  await Promise.allSettled(calls)
})
