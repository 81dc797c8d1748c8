'use strict'

// Atomic multi-locks, which acquire all their resources or none.

const assert = require('node:assert/strict')
const { beforeEach, test } = require('node:test')
const { runChild } = require('../support/child.js')
const { managerFor } = require('../support/manager.js')
const { fromCallback, eventually } = require('../support/outcome.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis()
beforeEach(() => redis.command('FLUSHALL'))

const manager = (t) => managerFor(t, redis.url)

test('a multi-lock holds all resources with one token, and releases them together', async (t) => {
  const locks = manager(t)

  const both = await locks.acquire(['a', 'b'], 'ann')

  assert.deepEqual(both.resource, ['a', 'b'])
  assert.deepEqual(both.key, ['lock:a', 'lock:b'])
  assert.equal(both.state, 'held')
  assert.equal((await locks.getAcquiredLock('b')).owner, 'ann')
  assert.equal(both.locks[0].fencingToken, both.locks[1].fencingToken)
  assert.equal(await locks.acquire('a', { timeout: 0 }), false)
  assert.equal(await both.release(), true)
  assert.equal(await locks.getAcquiredLock('a'), null)
  assert.equal(await both.release(), false)
})

test('release and extend of a multi-lock work when detached', async (t) => {
  const { release, extend } = await manager(t).acquire(['a', 'b'])

  assert.equal(await extend(5000), true)
  assert.equal(await release(), true)
})

test('a multi-lock can have more resources than the argument limit of a function', async (t) => {
  const { messages } = await runChild(
    t,
    {},
    async ({ distLock, send }) => {
      const names = Array.from({ length: 40_000 }, (_, number) => `${number}`)
      const all = await distLock('memory:').acquire(names, { ttl: 600_000 })
      send(all.state, all.acquiredOnAttempt, all.remaining > 0, all.fencingToken > 0)
      send(await all.release())
    },
    // A small stack lowers the argument limit.
    ['--stack-size=200'],
  )

  assert.deepEqual(messages, [['held', 1, true, true], [true]])
})

for (const inTurn of [false, true]) {
  const how = inTurn ? 'sequentially' : 'atomically'
  test(`a list of one name, acquired ${how}, behaves like a single lock`, async (t) => {
    const locks = manager(t)
    const before = await locks.acquire('a')
    await before.release()

    const one = await locks.acquire(['a'], { inTurn })

    assert.deepEqual([one.resource, one.acquiredOnAttempt], [['a'], 1])
    assert.ok(one.fencingToken > before.fencingToken, `${one.fencingToken}`)
    assert.equal(await one.release(), true)
  })
}

test('a multi-lock holds nothing while one resource is busy, and acquires all once it is free', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const blocker = await other.acquire('b')

  const waiting = locks.acquire(['a', 'b', 'c'])
  const free = await other.acquire('a', { timeout: 10_000 })
  await free.release()
  await blocker.release()
  const all = await waiting

  assert.equal(await other.acquire('a', { timeout: 0 }), false)
  assert.equal(await all.release(), true)
})

test('two multi-locks with the same names in opposite order do not deadlock', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  let holders = 0
  const work = async (from, names) => {
    for (let round = 0; round < 20; round++) {
      const held = await from.acquire(names)
      assert.equal(++holders, 1)
      await new Promise(setImmediate)
      holders -= 1
      await held.release()
    }
  }

  await Promise.all([work(locks, ['a', 'b']), work(other, ['b', 'a'])])
})

test('a multi-lock returns false and leaves nothing behind if one resource stays busy', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const blocker = await other.acquire('b')

  assert.equal(await locks.acquire(['a', 'b'], { timeout: 700 }), false)
  assert.equal(await locks.acquire(['a', 'b'], { timeout: 700, inTurn: true }), false)

  assert.equal(await blocker.release(), true)
  const { held, pending } = await locks.query()
  assert.deepEqual([held, pending], [[], []])
})

test('an aborted multi-lock leaves nothing behind', async (t) => {
  const [locks, other] = [manager(t), manager(t)]
  const blocker = await other.acquire('b')
  const controller = new AbortController()
  const waiting = locks.acquire(['a', 'b'], { signal: controller.signal })

  controller.abort(new Error('enough'))

  await assert.rejects(waiting, /enough/)
  await blocker.release()
  const both = await locks.acquire(['b', 'a'])
  assert.equal(await both.release(), true)
})

test('a renewed multi-lock is lost when one of its locks is lost', async (t) => {
  const locks = manager(t)
  const both = await locks.acquire(['a', 'b'], { ttl: 2000, autoExtend: true })
  const { signal } = both

  await locks.forceRelease('b')
  await eventually(() => signal.aborted, 'the loss')

  assert.equal(signal.reason.code, 'ERR_LOCK_LOST')
  assert.equal(both.state, 'lost')
  assert.equal(both.locks[0].state, 'held')
  await both.release()
})

test('the signal of a multi-lock reports its loss right after a blocked event loop', async (t) => {
  const locks = manager(t)
  const both = await locks.acquire(['a', 'b'], { ttl: 1000 })
  const { signal } = both

  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1100)

  assert.equal(both.signal, signal)
  assert.deepEqual([both.state, signal.aborted], ['lost', true])
  assert.equal(signal.reason.code, 'ERR_LOCK_LOST')
})

test('a multi-lock can be extended and released with callbacks', async (t) => {
  const locks = manager(t)
  const both = await fromCallback((callback) => locks.acquire(['a', 'b'], callback))

  assert.equal(await fromCallback((callback) => both.extend(5000, callback)), true)
  assert.ok(both.remaining < 5000)
  assert.equal(await fromCallback((callback) => both.release(callback)), true)
  assert.equal(await fromCallback((callback) => both.release(callback)), false)
  await assert.rejects(
    fromCallback((callback) => both.extend('1', callback)),
    /must be a number/,
  )
  assert.throws(() => both.release(null), TypeError)
})

test('a multi-lock validates its names and options', async (t) => {
  const locks = manager(t)
  const halves = ['a\ud800', 'a\udbff']
  const wrong = { twice: ['a', 'a'], empty: ['a', ''], number: ['a', 1], halves }

  for (const names of Object.values(wrong)) {
    await assert.rejects(locks.acquire(names), TypeError)
    locks.acquire(names, {}, (error) => assert.ok(error instanceof TypeError))
  }
  await assert.rejects(locks.acquire([]), {
    name: 'TypeError',
    message: /names/,
  })
  await assert.rejects(locks.acquire(['a', 'b'], { permits: 2 }), TypeError)
  await assert.rejects(locks.acquire(['a', 'b'], { inTurn: 1 }), {
    message: /`inTurn`.*boolean.*1/,
  })
  const names = ['lock:{x} 1', 'ü🔒', '3:abc']
  const all = await locks.acquire(names)
  for (const name of names) assert.ok(await locks.getAcquiredLock(name))
  await all.release()
})
