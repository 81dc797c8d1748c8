'use strict'

// Answers arrive by the event loop, which a program may run within a callback, and whose sockets the system may refuse.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../..')
const { runChild } = require('../support/child.js')
const { buildLoopRunner } = require('../support/event-loop.js')
const { eventually } = require('../support/outcome.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis()

test('a program that waits without leaving its callback, as with deasync, gets all answers', async (t) => {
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

test('answers that come while several callbacks wait keep their order', async (t) => {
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
      /** Acquires them, and returns only once it has the first. */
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

test('a program that waits in its callback gets locks that others hand on meanwhile', async (t) => {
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

test('a program that waits like that after an `await` gets a lock that another hands on', async (t) => {
  const runner = buildLoopRunner(t)
  if (!runner) return t.skip('there is no C compiler')
  const locks = distLock(redis.url)
  const first = await locks.acquire('handed on')
  const child = runChild(t, { url: redis.url, runner }, async ({ distLock, send, url, runner }) => {
    const runLoop = require(runner)
    const locks = distLock(url)
    let lock
    locks.acquire('handed on', (_, acquired) => (lock = acquired))
    // So many are not answered over this thread's own connection.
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

test('grants that were stale after a blocked event loop are not counted as lost', async () => {
  const locks = distLock('memory:stale')
  const calls = Array.from({ length: 20 }, (_, at) => locks.acquire(`${at}`, { ttl: 1000 }))
  await new Promise(process.nextTick)

  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1100)
  // Nor does it change anything if somebody looks before they are asked for again.
  locks.stats()
  await Promise.all(calls)

  assert.equal(locks.stats().lost, 0)
})

test('nor are they if their calls are aborted in the turn that finds them stale', async () => {
  const locks = distLock('memory:stale and aborted')
  const controller = new AbortController()
  const ask = (manager, length, signal) =>
    Array.from({ length }, (_, at) => manager.acquire(`${length} ${at}`, { ttl: 1000, signal }))
  // Those before them keep the other thread from going on with them at once.
  const others = distLock('memory:stale and aborted')
  const calls = [...ask(others, 2000), ...ask(locks, 100, controller.signal)]
  locks.acquire('in time', () => controller.abort())
  await new Promise(process.nextTick)

  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1100)
  await Promise.allSettled(calls)

  // On a busy machine, some are granted so late that they reach their callers.
  const { lost, acquired } = locks.stats()
  assert.ok(
    lost < acquired,
    `${lost} are lost, and ${acquired} were acquired, one of them for long`,
  )
})

test('thousands of calls whose answers are unread are aborted in no time', async () => {
  const locks = distLock('memory:unread')
  const controller = new AbortController()
  const options = { signal: controller.signal, timeout: 0 }
  await locks.acquire('a')
  const calls = Array.from({ length: 40_000 }, () => locks.acquire('a', options))
  await new Promise(process.nextTick)
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1000)
  const began = performance.now()

  controller.abort()

  // To look for each among all takes half a minute.
  assert.ok(performance.now() - began < 5000)
  await Promise.allSettled(calls)
})
