'use strict'

// Guarantees 2 and 6 of docs/guarantees.md: how long a holder may assume that it owns a lock.
//
// Known limits that do not affect safety:
// - Overlapping `extend` calls have no defined order if one is retried; `remaining` and `ttl` show which one
//   applied.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { before, beforeEach, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const { runChild } = require('../support/child.js')
const { REVOKED_MESSAGE, assertLost, eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis } = require('../support/redis.js')

let locks
const redis = sharedRedis()
before(async () => {
  await redis.started
  locks = distLock(redis.url)
})
beforeEach(() => redis.command('FLUSHALL'))

/** Blocks the event loop. */
function block(milliseconds) {
  const end = performance.now() + milliseconds
  while (performance.now() < end);
}

const aborted = (signal) => (signal.aborted ? undefined : once(signal, 'abort'))

// The state of a lock.

test('a lock that was just acquired is held for a little less than its ttl', async () => {
  const lock = await locks.acquire('a', { ttl: 10000 })

  assert.equal(lock.state, 'held')
  assert.equal(lock.ttl, 10000)
  assert.equal(lock.resource, 'a')
  assert.ok(lock.remaining < 10000 && lock.remaining > 5000, `${lock.remaining}`)
  const left = await redis.command('PTTL', 'lock:a')
  assert.ok(lock.remaining <= left, 'remaining exceeds the TTL in Redis')
})

test('remaining decreases over time', async () => {
  const lock = await locks.acquire('a')
  const before = lock.remaining

  block(5)

  assert.ok(lock.remaining <= before - 5)
})

test('extend updates remaining and ttl', async () => {
  const lock = await locks.acquire('a', { ttl: 10000 })

  await lock.extend(60000)
  assert.ok(lock.remaining > 50000 && lock.remaining < 60000, `${lock.remaining}`)
  assert.equal(lock.ttl, 60000)

  await lock.extend(5000)
  assert.ok(lock.remaining < 5000, `${lock.remaining}`)
  assert.equal(lock.ttl, 5000)
})

const RELEASES = {
  'lock.release()': (lock) => lock.release(),
  'lock.release(callback)': (lock) => new Promise((resolve) => lock.release(resolve)),
  'locks.releaseLock()': (lock) => locks.releaseLock('a', lock.id),
  'a looked-up lock': async () => (await locks.getAcquiredLock('a')).release(),
  'a negative extend': (lock) => lock.extend(-1),
}

for (const [how, release] of Object.entries(RELEASES)) {
  test(`a lock released by ${how} is reported as released, not lost`, async () => {
    const lock = await locks.acquire('a')

    await release(lock)

    assert.equal(await redis.command('EXISTS', 'lock:a'), 0)
    assert.equal(lock.remaining, 0)
    assert.equal(lock.state, 'released')
    assert.equal(lock.signal.aborted, false)
  })
}

test('a lock extended and released by id is not lost after its original ttl', async () => {
  const lock = await locks.acquire('a', { ttl: 1000 })
  await locks.extendLock('a', lock.id, 60000)
  block(1000)

  await locks.releaseLock('a', lock.id)

  assert.deepEqual([lock.state, lock.signal.aborted], ['released', false])
})

test('an expired lock is lost', async () => {
  const lock = await locks.acquire('a', { ttl: 1000 })

  await eventually(() => lock.remaining === 0, 'nothing remains')

  assert.equal(lock.state, 'lost')
  assertLost(lock.signal.reason)
})

test('a shortened lock stays lost after its expiry and many later acquires', async () => {
  const lock = await locks.acquire('a')
  await lock.extend(1000)
  await eventually(() => lock.remaining === 0, 'nothing remains')

  const names = Array.from({ length: 200 }, (_, at) => `other${at}`)
  await Promise.all(names.map((name) => locks.acquire(name)))

  assert.equal(lock.state, 'lost')
  assertLost(lock.signal.reason)
})

test('a looked-up lock updates remaining when it is shortened', async (t) => {
  const proxy = await startProxy(t, redis)
  await distLock(proxy.url).acquire('a')
  const seen = await locks.getAcquiredLock('a')

  await seen.extend(5000)

  assert.ok(seen.remaining <= 5000, `${seen.remaining}`)
})

test('getAcquiredLock reports the TTL in Redis for a lock of this process, and does not end its lease', async () => {
  const { id } = await locks.acquire('a', { ttl: 1500 })
  await redis.command('PEXPIRE', 'lock:a', 60000)
  const details = await locks.getAcquiredLock('a')

  await eventually(() => details.remaining < 58000, 'the first ttl expires')

  assert.ok(details.remaining > 30000)
  assert.equal(await locks.extendLock('a', id, 60000), true)
})

test('a lock is lost if release finds its key deleted', async () => {
  const lock = await locks.acquire('a')
  await redis.command('DEL', 'lock:a')

  assert.equal(await lock.release(), false)

  assert.equal(lock.state, 'lost')
  assert.equal(lock.remaining, 0)
})

test('an extend that Redis rejects leaves the lock unchanged', async () => {
  const lock = await locks.acquire('a', { ttl: 60000 })
  const { signal } = lock

  for (let turn = 0; turn < 10; turn++) {
    await assert.rejects(lock.extend(0.5), { code: 'ERR_LOCK_REDIS' })
  }
  // Gives a wrong loss notification time to arrive.
  await locks.getAcquiredLock('a round trip')

  assert.equal(signal.aborted, false)
  assert.equal(lock.state, 'held')
  assert.ok(lock.remaining > 50000, `${lock.remaining}`)
  assert.equal(await lock.extend(90000), true)
  assert.equal(await locks.acquire('a', { maxRetries: 0 }), false)
  assert.equal(await lock.release(), true)
})

test('the loss reason is available as soon as release has detected the loss', async () => {
  const lock = await locks.acquire('a')
  await redis.command('DEL', 'lock:a')
  assert.equal(await lock.release(), false)

  assert.match(lock.signal.reason.message, REVOKED_MESSAGE)
})

test('a lock is lost, and its signal fires, if extend finds its key deleted', async () => {
  const lock = await locks.acquire('a')
  const fired = aborted(lock.signal)
  await redis.command('DEL', 'lock:a')

  assert.equal(await lock.extend(5000), false)

  await fired
  assertLost(lock.signal.reason)
  assert.match(lock.signal.reason.message, REVOKED_MESSAGE)
  assert.equal(lock.state, 'lost')
})

test('the getters of a lock are not enumerable, and can be overwritten', async () => {
  const lock = await locks.acquire('a')
  const getters = ['resource', 'ttl', 'fencingToken', 'remaining', 'state', 'signal']

  for (const name of getters) {
    assert.ok(name in lock, name)
    assert.ok(!Object.keys(lock).includes(name), name)
  }
  for (const name of getters) lock[name] = 'mine'
  for (const name of getters) assert.equal(lock[name], 'mine', name)
})

// A blocked event loop.

test('a lock is reported as lost right after the event loop was blocked past its lease', async () => {
  const lock = await locks.acquire('a', { ttl: 1200 })
  const watched = await locks.acquire('b', { ttl: 1200 })
  const { signal } = watched
  assert.equal(lock.state, 'held')

  block(1250)

  for (const { remaining, state, signal } of [lock, watched]) {
    assert.deepEqual([remaining, state, signal.aborted], [0, 'lost', true])
    assert.equal(signal.reason.code, 'ERR_LOCK_LOST')
  }
  assert.equal(watched.signal, signal)
})

test('a lock that expired during system suspend stays lost after many later acquires', async (t) => {
  const { messages } = await runChild(t, { url: redis.url }, async ({ distLock, send, url }) => {
    // During suspend, Node's clock stops but the lease clock does not.
    const { performance } = require('node:perf_hooks')
    const began = performance.now()
    performance.now = () => began
    const locks = distLock(url)
    const [lock, other] = [await locks.acquire('a', { ttl: 1000 }), await locks.acquire('b')]
    await new Promise((resolve) => setTimeout(resolve, 2100))
    for (let count = 0; count < 200; count++) await locks.acquire(`later ${count}`)
    send(lock.state, lock.signal.aborted, other.state)
  })

  assert.deepEqual(messages, [['lost', true, 'held']])
})

test('extend returns false if the new lease expires before the result is delivered', async () => {
  const held = await Promise.all(Array.from({ length: 20 }, (_, at) => locks.acquire(`a${at}`)))
  const extending = held.map((lock) => lock.extend(300))
  // Blocks after the calls have been submitted.
  process.nextTick(block, 1000)

  const extended = await Promise.all(extending)

  assert.deepEqual(new Set(extended), new Set([false]))
})

test('remaining of a looked-up lock accounts for a blocked event loop', async (t) => {
  const other = distLock((await startProxy(t, redis)).url)
  await Promise.all([other.acquire('a'), other.acquire('b', { ttl: 1000 })])
  const [a, lookup] = [await locks.getAcquiredLock('a'), locks.getAcquiredLock('b')]
  const extending = a.extend(1000)
  // Blocks after the calls have been submitted.
  process.nextTick(block, 1050)

  const b = await lookup
  await extending

  assert.deepEqual([a.remaining, b.remaining], [0, 0])
})

test('a locally expired lock stays lost even if extend finds that another process kept it alive', async () => {
  const lock = await locks.acquire('a', { ttl: 1000 })
  await redis.command('PEXPIRE', 'lock:a', 60000)
  // A record is kept for two TTLs after its lease. Many acquires then prune it.
  await sleep(3100)
  await Promise.all(Array.from({ length: 3000 }, (_, at) => locks.acquire(`other ${at}`)))

  await lock.extend(1000)

  assert.deepEqual([lock.state, lock.signal.aborted], ['lost', true])
})

test('a lock delivered after a blocked event loop is held', async () => {
  const calls = []
  for (let at = 0; at < 20; at++) {
    calls.push(locks.acquire(`waits${at}`, { ttl: 1200 }))
    calls.push(locks.acquire(`tries once${at}`, { ttl: 1200, timeout: 0 }))
  }
  calls.push(locks.acquire(['both', 'of them'], { ttl: 1200 }))
  // Blocks after the calls have been submitted.
  process.nextTick(block, 2150)

  const states = (await Promise.all(calls)).map((lock) => lock && lock.state)

  assert.deepEqual(new Set(states), new Set(['held']))
})

test('a timely handoff yields a held lock even if it is delivered after its ttl and the timeout', async () => {
  // Different settings give it its own connection, like another process.
  const other = distLock(redis.url, { connectTimeout: 4000 })
  const calls = []
  const limits = [{ timeout: 1500 }, { maxRetries: 30, retryDelay: 50 }]
  for (const [at, limit] of [...limits, ...limits].entries()) {
    const held = await other.acquire(`handoff${at}`)
    const autoExtend = at < limits.length
    const waiting = locks.acquire(`handoff${at}`, { ttl: 1200, autoExtend, ...limit })
    calls.push({ held, waiting })
  }
  const queues = calls.map((_, at) => `dist-lock:queue:{lock:handoff${at}}`)
  await eventually(async () => (await redis.command('EXISTS', ...queues)) === 4, 'in the queues')
  for (const { held } of calls) held.release()
  // Blocks after the releases have been submitted.
  process.nextTick(block, 2150)

  const states = (await Promise.all(calls.map(({ waiting }) => waiting))).map(({ state }) => state)

  assert.deepEqual(new Set(states), new Set(['held']))
})

test('an acquire whose grant expired on arrival succeeds while other calls keep aborting', async (t) => {
  const proxy = await startProxy(t, redis)
  await locks.acquire('taken')
  const child = runChild(t, { url: proxy.url }, async ({ distLock, send, waitFor, url }) => {
    const locks = distLock(url)
    await locks.acquire('taken', { timeout: 1500 })
    send('connected')
    await waitFor('slow')
    const others = setInterval(() => {
      const controller = new AbortController()
      locks.acquire('taken', { signal: controller.signal }).catch(() => {})
      setTimeout(() => controller.abort(), 5)
    })
    const calls = Array.from({ length: 20 }, (_, at) => locks.acquire(`late${at}`, { ttl: 1000 }))
    // Blocks after the calls have been submitted.
    process.nextTick(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1200))

    setTimeout(process.exit, 10_000)
    await Promise.all(calls)
    clearInterval(others)
    send('granted')
  })
  await child.waitFor('connected')

  // With this delay, a rollback is always in flight.
  proxy.delay.reply = 100
  child.send('slow')

  await child.waitFor('granted')
})

test('an acquire whose grants keep expiring on arrival never returns a lost lock', async () => {
  const stateOrCode = ({ state, code }) => state ?? code
  const calls = Array.from({ length: 20 }, (_, at) =>
    locks.acquire(`late${at}`, { ttl: 100 }).then(stateOrCode, stateOrCode),
  )
  let isBusy = true
  process.nextTick(function busy() {
    block(300)
    if (isBusy) setImmediate(busy)
  })

  const results = await Promise.all(calls)
  isBusy = false

  assert.deepEqual(
    results.filter((result) => result !== 'held' && result !== 'ERR_LOCK_UNKNOWN'),
    [],
  )
})

test('a lock released by id is still reported as released after its ttl', async () => {
  const locks = distLock('memory:released by id')
  const lock = await locks.acquire('a', { ttl: 1000 })

  await locks.releaseLock('a', lock.id)
  block(1050)

  assert.deepEqual([lock.state, lock.signal.aborted], ['released', false])
})
