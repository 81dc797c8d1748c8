'use strict'

// Sequential multi-locks (`inTurn`), which acquire their resources one after the other.

const assert = require('node:assert/strict')
const { beforeEach, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const { runChild } = require('../support/child.js')
const { startGateway } = require('../support/gateway.js')
const { managerFor } = require('../support/manager.js')
const { TIMING_SLACK, eventually, failure } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { queued } = require('../support/queue.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const redis = sharedRedis()
beforeEach(() => redis.command('FLUSHALL'))

const manager = (t) => managerFor(t, redis.url)

/** A manager with a warm connection, and the number of its scripts that have named a row. */
async function counting(t, refuse = () => {}) {
  const sent = { scripts: 0 }
  const { url } = await startGateway(t, redis, (command) => {
    if (command.some((word) => word.startsWith('lock:row:'))) sent.scripts += 1
    return refuse(command)
  })
  const locks = managerFor(t, url, { ttl: 3_600_000 })
  await locks.request('warm-up', () => {})
  return { locks, sent }
}

const rows = (length) => Array.from({ length }, (_, number) => `row:${number}`)

for (const count of [2, 20, 100]) {
  test(`an uncontended request takes ${count} names in turn in two round trips`, async (t) => {
    const { locks, sent } = await counting(t)
    const earlier = await manager(t).request(rows(count), (all) => all.fencingToken)

    await locks.request(rows(count), { inTurn: true }, async (all) => {
      assert.equal(sent.scripts, 2)
      assert.equal((await redis.lockKeys()).length, count)
      assert.ok(all.locks.every(({ fencingToken }) => fencingToken > earlier))
    })
  })
}

for (const refusal of [
  'ERR too many keys',
  "CROSSSLOT Keys in request don't hash to the same slot",
]) {
  test(`a sequential multi-lock works if lists get "${refusal}"`, async (t) => {
    const { locks } = await counting(t, (command) =>
      command.includes('all') ? refusal : undefined,
    )

    const all = await locks.acquire(rows(3), { inTurn: true, timeout: 0 })

    assert.equal(await all.release(), true)
  })
}

test('a sequential multi-lock fails if no replica acknowledges its later names', async (t) => {
  const acknowledgements = [1, 0, 1, 1, 1]
  const { url } = await startGateway(t, redis, ([name]) =>
    name === 'WAIT' ? ['EVAL', `return ${acknowledgements.shift()}`, '0'] : undefined,
  )

  const acquired = managerFor(t, url, { minReplicas: 1 }).acquire(rows(3), { inTurn: true })

  await assert.rejects(acquired, { code: 'ERR_LOCK_NOT_REPLICATED' })
  await eventually(async () => (await redis.lockKeys()).length === 0, 'rolled back')
})

test('a sequential multi-lock succeeds although each resource always has other waiters', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  let isRunning = true
  const work = async (name) => {
    while (isRunning) {
      const held = await other.acquire(name)
      await new Promise(setImmediate)
      await held.release()
    }
  }
  const others = ['a', 'a', 'a', 'b', 'b', 'b'].map(work)

  const both = await locks.acquire(['b', 'a'], { inTurn: true, timeout: 30_000 })
  isRunning = false

  assert.ok(both, 'the multi-lock was starved')
  await both.release()
  await Promise.all(others)
})

test('a sequential multi-lock acquires its resources in name order', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const blocker = await other.acquire('b')

  const waiting = locks.acquire(['c', 'b', 'a'], { inTurn: true })
  while (!(await other.getAcquiredLock('a'))) await new Promise(setImmediate)
  assert.equal(await other.getAcquiredLock('c'), null)
  await blocker.release()
  const all = await waiting

  assert.deepEqual(all.resource, ['c', 'b', 'a'])
  assert.equal(await all.release(), true)
})

test('a sequential multi-lock has a larger token than any earlier holder of its resources', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const blocker = await other.acquire('b')
  const next = other.acquire('b')
  const waiting = locks.acquire(['a', 'b'], { inTurn: true })
  await eventually(() => other.getAcquiredLock('a'), 'the first')

  await blocker.release()
  const earlier = await next
  await earlier.release()
  const both = await waiting

  assert.ok(both.fencingToken > earlier.fencingToken)
  await both.release()
})

test('acquireDelay of a sequential multi-lock covers all its resources', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const blocker = await other.acquire('b')
  const waiting = locks.acquire(['a', 'b'], { inTurn: true })
  await eventually(() => other.getAcquiredLock('a'), 'the first')

  await sleep(100)
  await blocker.release()
  const both = await waiting

  assert.ok(both.acquireDelay >= 99, `${both.acquireDelay}`)
  await both.release()
})

test('a sequential multi-lock that starts over after a wait reports a later attempt', async (t) => {
  const locks = manager(t)
  const blocker = await locks.acquire('b')
  const waiting = locks.acquire(['a', 'b'], { inTurn: true })
  await queued(redis, 1, 'b')

  assert.ok(await locks.forceRelease('a'))
  await blocker.release()

  const { acquiredOnAttempt } = await waiting
  assert.ok(acquiredOnAttempt >= 2, `${acquiredOnAttempt}`)
})

test('a sequential multi-lock keeps its acquired resources while it waits for the next', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const blocker = await other.acquire('b')
  const waiting = locks.acquire(['a', 'b'], { inTurn: true, ttl: 1500 })
  const first = await eventually(() => other.getAcquiredLock('a'), 'the first')

  await sleep(2000)
  await blocker.release()
  const both = await waiting

  assert.equal(both.locks[0].id, first.id)
  assert.equal(await both.release(), true)
})

test('all resources of a sequential multi-lock start with their full ttl, and are not renewed', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const blocker = await other.acquire('b')
  const waiting = locks.acquire(['a', 'b'], { inTurn: true, ttl: 6000 })
  await eventually(() => other.getAcquiredLock('a'), 'the first')

  await sleep(1500)
  await blocker.release()
  const both = await waiting

  assert.ok(both.remaining > 4900, `${both.remaining}`)
  assert.equal(await both.extend(1000), true)
  await eventually(() => both.state === 'lost', 'the lease expires')
})

test('a sequential multi-lock reacquires a resource that was revoked while it waited', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const blocker = await other.acquire('b')
  const options = { inTurn: true, ttl: 1200, autoExtend: true }
  const waiting = locks.acquire(['a', 'b'], options)
  await eventually(() => other.getAcquiredLock('a'), 'the first')

  await other.forceRelease('a')
  await sleep(1800)
  const names = Array.from({ length: 200 }, (_, index) => `other ${index}`)
  const others = await Promise.all(names.map((name) => locks.acquire(name)))
  await blocker.release()
  const both = await waiting

  assert.ok(both.remaining > 0)
  assert.ok(await other.getAcquiredLock('a'))
  await Promise.all([both, ...others].map((lock) => lock.release()))
})

test('a sequential multi-lock ignores later changes to the array of names', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const blocker = await other.acquire('a')
  const names = ['a', 'b']

  const waiting = locks.acquire(names, { inTurn: true, timeout: 10_000 })
  names.pop()
  await blocker.release()
  const both = await waiting

  assert.deepEqual(both.resource, ['a', 'b'])
  await both.release()
})

test('a sequential multi-lock works with inherited options and a detached acquire', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const blocker = await other.acquire('b')
  const { acquire } = locks
  const inherited = { inTurn: true, signal: AbortSignal.timeout(200), owner: 'ann' }

  await assert.rejects(acquire(['a', 'b'], Object.create(inherited)), { name: 'TimeoutError' })

  await eventually(async () => !(await other.getAcquiredLock('a')), 'the first is free')
  await blocker.release()
})

test('closing the manager rolls back a partial sequential multi-lock', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const blocker = await other.acquire('b')
  const waiting = locks.acquire(['a', 'b'], { inTurn: true })
  await eventually(() => other.getAcquiredLock('a'), 'the first')

  await Promise.all([assert.rejects(waiting, { code: 'ERR_LOCK_CLOSED' }), locks.close()])

  await eventually(async () => !(await other.getAcquiredLock('a')), 'the first is free')
  await blocker.release()
})

test('a timeout or an abort ends a sequential multi-lock while Redis hangs', async (t) => {
  const server = await startRedis(t)
  const [locks, other] = [distLock(server.url), distLock(server.url)]
  await other.acquire('b')
  const controller = new AbortController()
  const late = locks.acquire(['a', 'b'], { inTurn: true, timeout: 1000 })
  const aborted = locks.acquire(['aa', 'b'], { inTurn: true, signal: controller.signal })
  // On a stalled machine, the timeout may expire before both calls are queued.
  let hasEnded = false
  late.catch(() => {}).then(() => (hasEnded = true))
  const bothWait = async () => hasEnded || (await other.query()).pending.length === 2
  await eventually(bothWait, 'both wait for b')
  await server.pause()

  controller.abort(new Error('enough'))

  assert.match((await failure(aborted, 0)).message, /enough/)
  assert.equal(await Promise.race([late, sleep(1000 + TIMING_SLACK, 'late')]), false)
  server.resume()
  await Promise.all([locks.close(), other.close()])
})

test('a sequential multi-lock reports a late reply as an unknown outcome, not as busy', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url)
  await locks.getAcquiredLock('a connection')
  proxy.delay.reply = 600

  const error = await failure(locks.acquire(['a', 'b'], { inTurn: true, timeout: 1000 }), 1000)

  assert.equal(error.code, 'ERR_LOCK_UNKNOWN')
})

test('a sequential multi-lock is rolled back if the manager closes just before the last reply', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url)
  // The operation after the last grant sets the full ttl on all locks.
  let operations = 0
  proxy.on('request', (bytes) => bytes.includes('lock:b') && ++operations === 2 && locks.close())

  const acquired = locks.acquire(['a', 'b'], { inTurn: true })

  await assert.rejects(acquired, { code: 'ERR_LOCK_CLOSED' })
  await eventually(async () => (await redis.lockKeys()).length === 0, 'rolled back')
})

test('an exception in the callback of a sequential multi-lock is an uncaught exception', async (t) => {
  const { messages } = await runChild(t, {}, ({ distLock, send }) => {
    const thrown = new Error('application error')
    process.on('uncaughtException', (error, origin) => send(origin, error === thrown))
    distLock('memory:').acquire(['a', 'b'], { inTurn: true }, () => {
      throw thrown
    })
  })

  assert.deepEqual(messages, [['uncaughtException', true]])
})
