'use strict'

// Several resources one after the other.

const assert = require('node:assert/strict')
const { beforeEach, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const { runChild } = require('../support/child.js')
const { managerFor } = require('../support/manager.js')
const { TIMING_SLACK, eventually, failure } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const redis = sharedRedis()
beforeEach(() => redis.command('FLUSHALL'))

const manager = (t) => managerFor(t, redis.url)

test('one who wants several in turn gets them though others always wait for each', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  let goesOn = true
  const work = async (name) => {
    while (goesOn) {
      const held = await other.acquire(name)
      await new Promise(setImmediate)
      await held.release()
    }
  }
  const others = ['a', 'a', 'a', 'b', 'b', 'b'].map(work)

  const both = await locks.acquire(['b', 'a'], { inTurn: true, timeout: 30_000 })
  goesOn = false

  assert.ok(both, 'they came past it for ever')
  await both.release()
  await Promise.all(others)
})

test('one after the other they are taken in the order of their names', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const taken = await other.acquire('b')

  const waiting = locks.acquire(['c', 'b', 'a'], { inTurn: true })
  while (!(await other.getAcquiredLock('a'))) await new Promise(setImmediate)
  assert.equal(await other.getAcquiredLock('c'), null)
  await taken.release()
  const all = await waiting

  assert.deepEqual(all.resource, ['c', 'b', 'a'])
  assert.equal(await all.release(), true)
})

test('one after the other, they have a larger token than any earlier holder of one of them', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const taken = await other.acquire('b')
  const next = other.acquire('b')
  const waiting = locks.acquire(['a', 'b'], { inTurn: true })
  await eventually(() => other.getAcquiredLock('a'), 'the first')

  await taken.release()
  const earlier = await next
  await earlier.release()
  const both = await waiting

  assert.ok(both.fencingToken > earlier.fencingToken)
  await both.release()
})

test('one after the other, they say how long it took to get all of them', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const taken = await other.acquire('b')
  const waiting = locks.acquire(['a', 'b'], { inTurn: true })

  await sleep(100)
  await taken.release()
  const both = await waiting

  assert.ok(both.acquireDelay >= 99, `${both.acquireDelay}`)
  await both.release()
})

test('one after the other, those it has are kept however long it waits for the next', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const taken = await other.acquire('b')
  const waiting = locks.acquire(['a', 'b'], { inTurn: true, ttl: 1500 })
  const first = await eventually(() => other.getAcquiredLock('a'), 'the first')

  await sleep(2000)
  await taken.release()
  const both = await waiting

  assert.equal(both.locks[0].id, first.id)
  assert.equal(await both.release(), true)
})

test('one after the other, all of them have their whole ttl in the end, and are not renewed', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const taken = await other.acquire('b')
  const waiting = locks.acquire(['a', 'b'], { inTurn: true, ttl: 6000 })
  await eventually(() => other.getAcquiredLock('a'), 'the first')

  await sleep(1500)
  await taken.release()
  const both = await waiting

  assert.ok(both.remaining > 4900, `${both.remaining}`)
  assert.equal(await both.extend(1000), true)
  await eventually(() => both.state === 'lost', 'the end')
})

test('one after the other, one that was taken away long before the next came is not told as held', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const taken = await other.acquire('b')
  const options = { inTurn: true, ttl: 400, autoExtend: true }
  const waiting = locks.acquire(['a', 'b'], options)
  await eventually(() => other.getAcquiredLock('a'), 'the first')

  await other.forceRelease('a')
  await sleep(600)
  const names = Array.from({ length: 200 }, (_, index) => `other ${index}`)
  const others = await Promise.all(names.map((name) => locks.acquire(name)))
  await taken.release()
  const both = await waiting

  assert.ok(both.remaining > 0)
  assert.ok(await other.getAcquiredLock('a'))
  await Promise.all([both, ...others].map((lock) => lock.release()))
})

test('one after the other, a list that the caller changes meanwhile is the one that was given', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const taken = await other.acquire('a')
  const names = ['a', 'b']

  const waiting = locks.acquire(names, { inTurn: true, timeout: 10_000 })
  names.pop()
  await taken.release()
  const both = await waiting

  assert.deepEqual(both.resource, ['a', 'b'])
  await both.release()
})

test('one after the other, inherited options count, and the methods need no manager', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const taken = await other.acquire('b')
  const { acquire } = locks
  const inherited = { inTurn: true, signal: AbortSignal.timeout(200), owner: 'ann' }

  await assert.rejects(acquire(['a', 'b'], Object.create(inherited)), { name: 'TimeoutError' })

  await eventually(async () => !(await other.getAcquiredLock('a')), 'the first is free')
  await taken.release()
})

test('one after the other, closing the manager leaves nothing behind', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const taken = await other.acquire('b')
  const waiting = locks.acquire(['a', 'b'], { inTurn: true })
  await eventually(() => other.getAcquiredLock('a'), 'the first')

  await Promise.all([assert.rejects(waiting, { code: 'ERR_LOCK_CLOSED' }), locks.close()])

  await eventually(async () => !(await other.getAcquiredLock('a')), 'the first is free')
  await taken.release()
})

test('one after the other, a timeout and an abort end the call though Redis hangs', async (t) => {
  const server = await startRedis(t)
  const [locks, other] = [distLock(server.url), distLock(server.url)]
  await other.acquire('b')
  const controller = new AbortController()
  const late = locks.acquire(['a', 'b'], { inTurn: true, timeout: 1000 })
  const aborted = locks.acquire(['aa', 'b'], { inTurn: true, signal: controller.signal })
  // If the machine stands still, its time may be over before both wait.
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

test('one after the other, free locks are not said to be taken if an answer comes too late', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url)
  await locks.getAcquiredLock('a connection')
  proxy.delay.reply = 600

  const error = await failure(locks.acquire(['a', 'b'], { inTurn: true, timeout: 1000 }), 1000)

  assert.equal(error.code, 'ERR_LOCK_UNKNOWN')
})

test('one after the other, nothing is held if the manager is closed just before the answer', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url)
  // What is sent after the last grant gives the locks their ttl.
  let steps = 0
  proxy.on('request', (bytes) => bytes.includes('lock:b') && ++steps === 2 && locks.close())

  const acquired = locks.acquire(['a', 'b'], { inTurn: true })

  await assert.rejects(acquired, { code: 'ERR_LOCK_CLOSED' })
  await eventually(async () => (await redis.lockKeys()).length === 0, 'given back')
})

test('what the callback of an acquire in turn throws is an uncaught exception', async (t) => {
  const { messages } = await runChild(t, {}, ({ distLock, send }) => {
    const thrown = new Error('of the program')
    process.on('uncaughtException', (error, origin) => send(origin, error === thrown))
    distLock('memory:').acquire(['a', 'b'], { inTurn: true }, () => {
      throw thrown
    })
  })

  assert.deepEqual(messages, [['uncaughtException', true]])
})
