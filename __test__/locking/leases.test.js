'use strict'

// Guarantees 2 and 6 of docs/guarantees.md: what a holder may believe, and for how long.
//
// Known limits, too rare for docs/limitations.md:
// - If a proxy delivers a shorter `extend` more than a second after its connection was abandoned, it
//   overwrites a longer one without the holder knowing. A delayed renewal can do the same right after the
//   lock was shortened, and in polling mode before Redis 7.
// - Overlapping `extend` calls have no defined order if one is retried; `remaining` and `ttl` show which one
//   applied.
// - Renewal keeps a longer TTL set by `extendLock`, except in polling mode before Redis 7, and for a few
//   seconds after the holder's own `extend` is retried.
// - A manager with other connection options counts as another process: the holder is not notified of its
//   `extendLock`.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { before, beforeEach, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const { runChild } = require('../support/child.js')
const { assertLost, eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis } = require('../support/redis.js')

let locks
const redis = sharedRedis()
before(async () => {
  await redis.started
  locks = distLock(redis.url)
})
beforeEach(() => redis.command('FLUSHALL'))

/** A process does nothing else meanwhile. */
function block(milliseconds) {
  const end = performance.now() + milliseconds
  while (performance.now() < end);
}

const aborted = (signal) => (signal.aborted ? undefined : once(signal, 'abort'))

// What a lock tells.

test('a lock that was just acquired is held for a little less than its ttl', async () => {
  const lock = await locks.acquire('a', { ttl: 10000 })

  assert.equal(lock.state, 'held')
  assert.equal(lock.ttl, 10000)
  assert.equal(lock.resource, 'a')
  assert.ok(lock.remaining < 10000 && lock.remaining > 5000, `${lock.remaining}`)
  const left = await redis.command('PTTL', 'lock:a')
  assert.ok(lock.remaining <= left, 'it says more than Redis')
})

test('what remains of a lock gets less', async () => {
  const lock = await locks.acquire('a')
  const before = lock.remaining

  block(5)

  assert.ok(lock.remaining <= before - 5)
})

test('extending a lock changes what remains of it and its ttl', async () => {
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
  'the lock that was looked up': async () => (await locks.getAcquiredLock('a')).release(),
  'a negative extend': (lock) => lock.extend(-1),
}

for (const [how, release] of Object.entries(RELEASES)) {
  test(`a lock that was released by ${how} says so, and is not lost`, async () => {
    const lock = await locks.acquire('a')

    await release(lock)

    assert.equal(await redis.command('EXISTS', 'lock:a'), 0)
    assert.equal(lock.remaining, 0)
    assert.equal(lock.state, 'released')
    assert.equal(lock.signal.aborted, false)
  })
}

test('a lock that was extended and released by its id is not lost when its first ttl is over', async () => {
  const lock = await locks.acquire('a', { ttl: 1000 })
  await locks.extendLock('a', lock.id, 60000)
  block(1000)

  await locks.releaseLock('a', lock.id)

  assert.deepEqual([lock.state, lock.signal.aborted], ['released', false])
})

test('a lock whose ttl is over is lost', async () => {
  const lock = await locks.acquire('a', { ttl: 50 })

  await eventually(() => lock.remaining === 0, 'nothing remains')

  assert.equal(lock.state, 'lost')
  assertLost(lock.signal.reason)
})

test('a lock that was shortened is lost when its time is over, however many others there were since', async () => {
  const lock = await locks.acquire('a')
  await lock.extend(1000)
  await eventually(() => lock.remaining === 0, 'nothing remains')

  const names = Array.from({ length: 200 }, (_, at) => `other${at}`)
  await Promise.all(names.map((name) => locks.acquire(name)))

  assert.equal(lock.state, 'lost')
  assertLost(lock.signal.reason)
})

test('a lock that was looked up tells its new end when it is shortened', async (t) => {
  const proxy = await startProxy(t, redis)
  await distLock(proxy.url).acquire('a')
  const seen = await locks.getAcquiredLock('a')

  await seen.extend(5000)

  assert.ok(seen.remaining <= 5000, `${seen.remaining}`)
})

test('a look at a lock of this process tells what Redis says, and does not end its lease', async () => {
  const { id } = await locks.acquire('a', { ttl: 1500 })
  await redis.command('PEXPIRE', 'lock:a', 60000)
  const details = await locks.getAcquiredLock('a')

  await eventually(() => details.remaining < 58000, 'the first ttl is over')

  assert.ok(details.remaining > 30000)
  assert.equal(await locks.extendLock('a', id, 60000), true)
})

test('a lock that is found to be gone by a release is lost', async () => {
  const lock = await locks.acquire('a')
  await redis.command('DEL', 'lock:a')

  assert.equal(await lock.release(), false)

  assert.equal(lock.state, 'lost')
  assert.equal(lock.remaining, 0)
})

test('an extension that Redis refuses leaves a lock as it was', async () => {
  const lock = await locks.acquire('a', { ttl: 60000 })
  const { signal } = lock

  for (let turn = 0; turn < 10; turn++) {
    await assert.rejects(lock.extend(0.5), { code: 'ERR_LOCK_REDIS' })
  }
  // Were its end told, it would be by now.
  await locks.getAcquiredLock('a round trip')

  assert.equal(signal.aborted, false)
  assert.equal(lock.state, 'held')
  assert.ok(lock.remaining > 50000, `${lock.remaining}`)
  assert.equal(await lock.extend(90000), true)
  assert.equal(await locks.acquire('a', { maxRetries: 0 }), false)
  assert.equal(await lock.release(), true)
})

test('whoever asks why a lock is lost as soon as it is known to be is told the truth', async () => {
  const lock = await locks.acquire('a')
  await redis.command('DEL', 'lock:a')
  assert.equal(await lock.release(), false)

  assert.match(lock.signal.reason.message, /Redis does not know it any more/)
})

test('a lock that is found to be gone by an extend is lost, and its signal fires', async () => {
  const lock = await locks.acquire('a')
  const fired = aborted(lock.signal)
  await redis.command('DEL', 'lock:a')

  assert.equal(await lock.extend(5000), false)

  await fired
  assertLost(lock.signal.reason)
  assert.match(lock.signal.reason.message, /does not know it/)
  assert.equal(lock.state, 'lost')
})

test('what a lock tells is not enumerable, and may be written as any property', async () => {
  const lock = await locks.acquire('a')
  const told = ['resource', 'ttl', 'fencingToken', 'remaining', 'state', 'signal']

  for (const name of told) {
    assert.ok(name in lock, name)
    assert.ok(!Object.keys(lock).includes(name), name)
  }
  for (const name of told) lock[name] = 'mine'
  for (const name of told) assert.equal(lock[name], 'mine', name)
})

// A blocked event loop.

test('right after the event loop was blocked beyond the lease a lock says that it is lost', async () => {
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

test('a lock whose time was over while the machine slept is lost, however many others there were since', async (t) => {
  const { messages } = await runChild(t, { url: redis.url }, async ({ distLock, send, url }) => {
    // Node's clock stands still in that time, and that of the leases does not.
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

test('who hears of an extension when the lock is over again is told that it is over', async () => {
  const held = await Promise.all(Array.from({ length: 20 }, (_, at) => locks.acquire(`a${at}`)))
  const extending = held.map((lock) => lock.extend(300))
  // After these have been sent.
  process.nextTick(block, 1000)

  const extended = await Promise.all(extending)

  assert.deepEqual(new Set(extended), new Set([false]))
})

test('a lock that was looked up before the event loop was blocked has less left', async (t) => {
  const other = distLock((await startProxy(t, redis)).url)
  await Promise.all([other.acquire('a'), other.acquire('b', { ttl: 1000 })])
  const [a, looking] = [await locks.getAcquiredLock('a'), locks.getAcquiredLock('b')]
  const extending = a.extend(1000)
  // After these have been sent.
  process.nextTick(block, 1050)

  const b = await looking
  await extending

  assert.deepEqual([a.remaining, b.remaining], [0, 0])
})

test('a lock that ended long ago here stays lost, though its extension finds that another process kept it', async () => {
  const lock = await locks.acquire('a', { ttl: 500 })
  await redis.command('PEXPIRE', 'lock:a', 60000)
  await sleep(1600)
  // They make it forgotten.
  await Promise.all(Array.from({ length: 3000 }, (_, at) => locks.acquire(`other ${at}`)))

  await lock.extend(500)

  assert.deepEqual([lock.state, lock.signal.aborted], ['lost', true])
})

test('who gets a lock after the event loop was blocked holds it', async () => {
  const asked = []
  for (let at = 0; at < 20; at++) {
    asked.push(locks.acquire(`waits${at}`, { ttl: 1200 }))
    asked.push(locks.acquire(`asks once${at}`, { ttl: 1200, timeout: 0 }))
  }
  asked.push(locks.acquire(['both', 'of them'], { ttl: 1200 }))
  // After these have been sent.
  process.nextTick(block, 2150)

  const states = (await Promise.all(asked)).map((lock) => lock && lock.state)

  assert.deepEqual(new Set(states), new Set(['held']))
})

test('who is handed a lock in time and hears of it when both their times are over holds it', async () => {
  // With other settings, it is another process to Redis.
  const other = distLock(redis.url, { connectTimeout: 4000 })
  const asked = []
  const limits = [{ timeout: 1500 }, { maxRetries: 30, retryDelay: 50 }]
  for (const [at, limit] of [...limits, ...limits].entries()) {
    const held = await other.acquire(`handed on${at}`)
    const autoExtend = at < limits.length
    const waiting = locks.acquire(`handed on${at}`, { ttl: 600, autoExtend, ...limit })
    asked.push({ held, waiting })
  }
  const queues = asked.map((_, at) => `dist-lock:queue:{lock:handed on${at}}`)
  await eventually(async () => (await redis.command('EXISTS', ...queues)) === 4, 'in the queues')
  for (const { held } of asked) held.release()
  // After these have been sent.
  process.nextTick(block, 2150)

  const states = (await Promise.all(asked.map(({ waiting }) => waiting))).map(({ state }) => state)

  assert.deepEqual(new Set(states), new Set(['held']))
})

test('who comes too late for a lock gets it though others give up all the time', async (t) => {
  const proxy = await startProxy(t, redis)
  await locks.acquire('taken')
  const child = runChild(t, { url: proxy.url }, async ({ distLock, send, waitFor, url }) => {
    const locks = distLock(url)
    await locks.acquire('taken', { timeout: 500 })
    send('connected')
    await waitFor('slow')
    const others = setInterval(() => {
      const controller = new AbortController()
      locks.acquire('taken', { signal: controller.signal }).catch(() => {})
      setTimeout(() => controller.abort(), 5)
    })
    const asked = Array.from({ length: 20 }, (_, at) => locks.acquire(`late${at}`, { ttl: 500 }))
    // After these have been sent.
    process.nextTick(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 700))

    setTimeout(process.exit, 10_000)
    await Promise.all(asked)
    clearInterval(others)
    send('granted')
  })
  await child.waitFor('connected')

  // There is always something to undo that was not answered yet.
  proxy.delay.reply = 100
  child.send('slow')

  await child.waitFor('granted')
})

test('who comes too late for a lock again and again gets none that is lost', async () => {
  const stateOrCode = ({ state, code }) => state ?? code
  const asked = Array.from({ length: 20 }, (_, at) =>
    locks.acquire(`late${at}`, { ttl: 100 }).then(stateOrCode, stateOrCode),
  )
  let isBusy = true
  process.nextTick(function busy() {
    block(300)
    if (isBusy) setImmediate(busy)
  })

  const answers = await Promise.all(asked)
  isBusy = false

  assert.deepEqual(
    answers.filter((answer) => answer !== 'held' && answer !== 'ERR_LOCK_UNKNOWN'),
    [],
  )
})

test('a lock that was released by its id still says so when its time is over', async () => {
  const locks = distLock('memory:released by id')
  const lock = await locks.acquire('a', { ttl: 1000 })

  await locks.releaseLock('a', lock.id)
  block(1050)

  assert.deepEqual([lock.state, lock.signal.aborted], ['released', false])
})
