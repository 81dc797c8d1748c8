'use strict'

// All callers of one lock in a process share one local queue, whatever their threads are doing.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { beforeEach, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const { runChild } = require('../support/child.js')
const { eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis } = require('../support/redis.js')
const { queued } = require('../support/queue.js')

const redis = sharedRedis()
beforeEach(() => redis.command('FLUSHALL'))

const tick = () => new Promise(process.nextTick)

/** Waits up to 30 s for the next event of a proxy. */
const next = (proxy, event) => once(proxy, event, { signal: AbortSignal.timeout(30000) })

/**
 * Returns a function that waits until the proxy has seen a given number of operations on a lock.
 */
function countOperations(proxy, name) {
  let seen = 0
  // Each operation names the lock's queue key once.
  proxy.on('request', (bytes) => (seen += `${bytes}`.split(`${name}}`).length - 1))
  return async (times) => {
    while (seen < times) await next(proxy, 'request')
  }
}

test('a later acquire does not overtake an earlier one that is delayed in the network', async (t) => {
  const proxy = await startProxy(t, redis)
  const [holder, locks, memory] = [redis.url, proxy.url, 'memory:'].map((url) => distLock(url))
  // Opens the Pub/Sub connection.
  await locks.request('before', () => {})

  for (let round = 0; round < 20; round++) {
    const held = await holder.acquire('order', { ttl: 600000 })
    const got = []
    const wait = async (name) => {
      const lock = await locks.acquire('order')
      got.push(name)
      await lock.release()
    }

    let letThrough
    proxy.delay.request = new Promise((resolve) => (letThrough = resolve))
    const earlier = wait('earlier')
    await next(proxy, 'request')
    proxy.delay.request = 0
    memory.acquire(`something else ${round}`)
    await tick()
    const later = wait('later')
    await next(proxy, 'request')
    // These round trips give any undelayed request time to arrive.
    for (let trips = 0; trips < 20; trips++) await redis.command('PING')
    letThrough()
    await eventually(async () => (await holder.query()).pending.length === 2, 'both wait')
    await held.release()
    await Promise.all([earlier, later])

    assert.deepEqual(got, ['earlier', 'later'])
  }
})

test('a later multi-lock acquire does not overtake an earlier one that is delayed in the network', async (t) => {
  const proxy = await startProxy(t, redis)
  const [locks, memory] = [proxy.url, 'memory:several'].map((url) => distLock(url))
  await locks.request('before', () => {})

  for (let round = 0; round < 20; round++) {
    const got = []
    const take = async (names) => {
      const lock = await locks.acquire(names)
      got.push(names)
      await lock.release()
    }

    let letThrough
    proxy.delay.request = new Promise((resolve) => (letThrough = resolve))
    const earlier = take('one')
    await once(proxy, 'request')
    proxy.delay.request = 0
    memory.acquire(`something else ${round}`)
    await tick()
    const later = take(['one', 'another'])
    // These round trips give any undelayed request time to arrive.
    for (let trips = 0; trips < 20; trips++) await redis.command('PING')
    letThrough()
    await Promise.all([earlier, later])

    assert.deepEqual(got, ['one', ['one', 'another']])
  }
})

test('a free lock is not reported as busy after an aborted acquire', async () => {
  const locks = distLock(redis.url)
  await (await locks.acquire('before')).release()

  for (const isAwaited of [false, true]) {
    for (let round = 0; round < 100; round++) {
      const controller = new AbortController()
      const aborted = locks.acquire('aborted', { signal: controller.signal }).catch(() => {})
      await tick()
      controller.abort()
      if (isAwaited) await aborted

      const lock = await locks.acquire('aborted', { timeout: 0 })
      assert.ok(lock, `round ${round}`)
      await lock.release()
    }
  }
})

test('a free lock is not reported as busy after a sequential multi-lock is aborted midway', async () => {
  const locks = distLock(redis.url)
  await (await locks.acquire('before')).release()
  const all = Array.from({ length: 8 }, (_, call) =>
    Array.from({ length: 10 }, (_, lock) => `between ${call} ${lock}`),
  )

  for (let round = 0; round < 150; round++) {
    const controller = new AbortController()
    const { signal } = controller
    const aborted = all.map((names) =>
      locks.acquire(names, { inTurn: true, signal }).catch(() => {}),
    )
    for (let turns = 0; turns < round % 6; turns++) await new Promise(setImmediate)
    controller.abort()

    const first = await Promise.all(all.map(([name]) => locks.acquire(name, { timeout: 0 })))
    const before = await Promise.all(aborted)
    assert.ok(
      all.every((_, call) => first[call] || before[call]),
      `round ${round}`,
    )
    await Promise.all([...first, ...before].map((lock) => lock && lock.release()))
  }
})

test('a free lock is not reported as busy after it was granted to an aborted acquire', async () => {
  const locks = distLock(redis.url)
  await (await locks.acquire('before')).release()
  const names = Array.from({ length: 60 }, (_, number) => `granted ${number}`)

  for (let round = 0; round < 20; round++) {
    const controller = new AbortController()
    const { signal } = controller
    const aborted = names.map((name) => locks.acquire(name, { signal }).catch(() => false))
    await tick()
    // The grants arrive, but the blocked event loop cannot deliver them.
    for (const end = performance.now() + 5; performance.now() < end;);
    controller.abort()

    const free = await Promise.all(names.map((name) => locks.acquire(name, { timeout: 0 })))
    assert.deepEqual(await Promise.all(aborted), Array(names.length).fill(false))
    assert.ok(free.every(Boolean), `round ${round}`)
    await Promise.all(free.map((lock) => lock.release()))
  }
})

test('a blocked thread does not delay the waiters of another thread', async (t) => {
  const { messages, errors } = await runChild(t, { url: redis.url }, async (here) => {
    const { distLock, thread, send, url } = here
    const done = new Int32Array(new SharedArrayBuffer(4))
    const worker = thread({ url, done }, async ({ distLock, send, url, done }) => {
      distLock(url).acquire('busy', { ttl: 1000 })
      await new Promise(process.nextTick)
      await new Promise(setImmediate)
      send('computes')
      // The deadline ends the loop if the main thread has died.
      const end = Date.now() + 30000
      while (Atomics.load(done, 0) === 0 && Date.now() < end);
    })
    await worker.waitFor('computes')
    const locks = distLock(url)
    // Subscribes to Pub/Sub, so that this thread's calls join the queue.
    await locks.request('before', () => {})

    send('has it', Boolean(await locks.acquire('busy')))

    Atomics.store(done, 0, 1)
    process.exit()
  })

  assert.deepEqual({ messages, errors }, { messages: [['has it', true]], errors: '' })
})

test('a thread that waits synchronously for another thread does not block the calls of that thread', async (t) => {
  const { messages, errors } = await runChild(t, { url: redis.url }, async (here) => {
    const { distLock, thread, send, url } = here
    const locks = distLock(url)
    await (await locks.acquire('first')).release()
    const state = new Int32Array(new SharedArrayBuffer(8))
    const worker = thread({ url, state }, async ({ distLock, send, url, state }) => {
      send('ready')
      Atomics.wait(state, 0, 0)
      await distLock(url).acquire('sync', { mode: 'shared', timeout: 0 })
      Atomics.store(state, 1, 1)
      Atomics.notify(state, 1)
    })
    await worker.waitFor('ready')
    locks.acquire('sync', { ttl: 1000 })
    await new Promise(process.nextTick)
    Atomics.store(state, 0, 1)
    Atomics.notify(state, 0)

    send('completed', Atomics.wait(state, 1, 0, 20000) !== 'timed-out')

    process.exit()
  })

  assert.deepEqual({ messages, errors }, { messages: [['completed', true]], errors: '' })
})

test('a thread does not wait for the calls that a blocked thread has made on the same locks', async (t) => {
  const { messages, errors } = await runChild(t, { url: redis.url }, async (here) => {
    const { distLock, thread, send, url } = here
    const state = new Int32Array(new SharedArrayBuffer(8))
    const worker = thread({ url, state }, async ({ distLock, send, url, state }) => {
      const locks = distLock(url)
      await locks.getAcquiredLock('before')
      send('ready')
      Atomics.wait(state, 0, 0)
      // Nine calls at a time, so that they are batched.
      const many = (call) => Promise.all(Array.from({ length: 9 }, call))
      await many(() => locks.getAcquiredLock('released'))
      await many(() => locks.acquire('released', { timeout: 0 }))
      await many(() => locks.acquire('reacquired', { timeout: 0 }))
      const [lock] = await many(() => locks.acquire('looked up', { timeout: 0 }))
      await many(() => lock.release())
      Atomics.store(state, 1, 1)
      Atomics.notify(state, 1)
    })
    await worker.waitFor('ready')
    const locks = distLock(url)
    const [lock, another] = [await locks.acquire('released'), await locks.acquire('reacquired')]
    lock.release()
    another.release()
    locks.acquire('reacquired')
    locks.getAcquiredLock('looked up')
    await new Promise(process.nextTick)
    Atomics.store(state, 0, 1)
    Atomics.notify(state, 0)

    send('completed', Atomics.wait(state, 1, 0, 10000) !== 'timed-out')

    process.exit()
  })

  assert.deepEqual({ messages, errors }, { messages: [['completed', true]], errors: '' })
})

test('a thread does not wait for an acquire that a blocked thread has aborted', async (t) => {
  const { messages, errors } = await runChild(t, { url: redis.url }, async (here) => {
    const { distLock, thread, send, url } = here
    const state = new Int32Array(new SharedArrayBuffer(8))
    const worker = thread({ url, state }, async ({ distLock, send, url, state }) => {
      const locks = distLock(url)
      send('ready')
      Atomics.wait(state, 0, 0)
      const lock = await locks.acquire('cancelled', { timeout: 0 })
      Atomics.store(state, 1, lock ? 1 : 2)
      Atomics.notify(state, 1)
    })
    await worker.waitFor('ready')
    const locks = distLock(url)
    await locks.getAcquiredLock('before')
    const controller = new AbortController()
    locks.acquire('cancelled', { signal: controller.signal }).catch(() => {})
    await new Promise(process.nextTick)
    controller.abort()
    Atomics.store(state, 0, 1)
    Atomics.notify(state, 0)

    Atomics.wait(state, 1, 0, 10000)
    send(['no result', 'acquired', 'busy'][state[1]])

    process.exit()
  })

  assert.deepEqual({ messages, errors }, { messages: [['acquired']], errors: '' })
})

test('a release completes while its thread is blocked, even if it needs a reconnect', async (t) => {
  const holder = runChild(t, { url: redis.url }, async ({ distLock, send, waitFor, url }) => {
    const lock = await distLock(url).acquire('released', { ttl: 60000 })
    send('holds')
    await waitFor('release')
    lock.release()
    await new Promise(process.nextTick)
    for (;;);
  })
  await holder.waitFor('holds')
  await redis.command('CLIENT', 'KILL', 'TYPE', 'normal')

  holder.send('release')

  assert.ok(await distLock(redis.url).acquire('released', { timeout: 5000 }))
})

test('an acquire that times out while its thread is blocked leaves no lock behind', async (t) => {
  const proxy = await startProxy(t, redis)
  const waitForOperations = countOperations(proxy, 'cancelled')
  const child = runChild(t, { url: proxy.url }, async ({ distLock, send, waitFor, url }) => {
    const locks = distLock(url)
    await (await locks.acquire('before')).release()
    send('ready')
    await waitFor('acquire')
    locks.acquire('cancelled', { ttl: 60000, timeout: 300 })
    // After two ticks, the call has been submitted.
    await new Promise(process.nextTick)
    await new Promise(process.nextTick)
    for (;;);
  })
  await child.waitFor('ready')

  proxy.mode = 'swallow replies'
  child.send('acquire')
  await waitForOperations(2)

  assert.ok(await distLock(redis.url).acquire('cancelled', { timeout: 5000 }))
})

test('a thread does not wait for a result that another thread is too busy to read', async (t) => {
  const { messages, errors } = await runChild(t, { url: redis.url }, async (here) => {
    const { distLock, thread, send, url } = here
    const locks = distLock(url)
    await locks.getAcquiredLock('before')
    const state = new Int32Array(new SharedArrayBuffer(4))
    const acquired = locks.acquire('unread')
    await new Promise(process.nextTick)
    await new Promise(process.nextTick)

    thread({ url, state }, async ({ distLock, url, state }) => {
      await distLock(url).acquire('unread', { mode: 'shared', timeout: 0 })
      Atomics.store(state, 0, 1)
      Atomics.notify(state, 0)
    })

    send('completed', Atomics.wait(state, 0, 0, 20000) !== 'timed-out')
    send('released', await (await acquired).release())
  })

  assert.deepEqual(
    { messages, errors },
    {
      messages: [
        ['completed', true],
        ['released', true],
      ],
      errors: '',
    },
  )
})

test('a thread that releases a lock, acquires it again and then blocks does not starve others', async (t) => {
  const other = distLock(redis.url)
  const child = runChild(
    t,
    { url: redis.url },
    async ({ distLock, thread, send, waitFor, url }) => {
      const mine = distLock(url)
      await mine.getAcquiredLock('before')
      const go = new Int32Array(new SharedArrayBuffer(4))
      const worker = thread({ url, go }, async ({ distLock, send, url, go }) => {
        const locks = distLock(url)
        const lock = await locks.acquire('turns')
        send('holds')
        Atomics.wait(go, 0, 0)
        lock.release()
        locks.acquire('turns', { ttl: 500 })
        await new Promise(process.nextTick)
        for (;;);
      })
      await worker.waitFor('holds')
      send('holds')
      await waitFor('again')
      Atomics.store(go, 0, 1)
      Atomics.notify(go, 0)
      await waitFor('acquire')
      send('has it', Boolean(await mine.acquire('turns', { timeout: 10000 })))
      process.exit()
    },
  )
  await child.waitFor('holds')
  const waiting = other.acquire('turns')
  await queued(redis, 1, 'turns')
  child.send('again')
  const lock = await waiting
  // Gives the core time to detect the blocked thread.
  await sleep(200)
  await lock.release()

  child.send('acquire')

  assert.deepEqual(await child.waitFor('has it'), ['has it', true])
})
