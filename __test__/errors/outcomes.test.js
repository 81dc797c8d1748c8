'use strict'

// How each outcome of a call reaches a promise and a callback.

const assert = require('node:assert/strict')
const { before, beforeEach, test } = require('node:test')
const distLock = require('../..')
const { LockError } = require('../..')
const { freePort, sharedRedis } = require('../support/redis.js')

let locks
const redis = sharedRedis()
before(async () => {
  await redis.started
  locks = distLock(redis.url, { retryDelay: 5 })
})
beforeEach(() => redis.command('FLUSHALL'))

/** Resolves with the arguments that a call passes to its callback. */
function callbackArgs(call) {
  return new Promise((resolve) => call((...args) => resolve(args)))
}

const oneRetry = { maxRetries: 1 }

test('a successful acquire returns the lock', async () => {
  const lock = await locks.acquire('a', 'me')
  assert.deepEqual([lock.key, lock.owner], ['lock:a', 'me'])

  const [error, other] = await callbackArgs((callback) =>
    locks.acquire('b', { owner: 'me' }, callback),
  )
  assert.deepEqual([error, other.key, other.owner], [null, 'lock:b', 'me'])
})

test('an acquire returns false when maxRetries or timeout is exhausted', async () => {
  await locks.acquire('a')

  const both = [oneRetry, { timeout: 1000 }]
  const promises = both.map((options) => locks.acquire('a', options))
  const callbacks = both.map((options) =>
    callbackArgs((callback) => locks.acquire('a', options, callback)),
  )
  assert.deepEqual(await Promise.all(promises), [false, false])
  assert.deepEqual(await Promise.all(callbacks), [
    [null, false],
    [null, false],
  ])
})

test('a successful extend or release returns true', async () => {
  const lock = await locks.acquire('a')
  assert.equal(await locks.extendLock('a', lock.id, 1000), true)
  assert.deepEqual(await callbackArgs((callback) => lock.extend(1000, callback)), [null, true])
  assert.equal(await locks.releaseLock('a', lock.id), true)

  const other = await locks.acquire('b')
  assert.deepEqual(await callbackArgs((callback) => other.release(callback)), [null, true])
})

test('extend and release return false for a lock that is no longer held', async () => {
  const lock = await locks.acquire('a')
  await lock.release()
  await locks.acquire('a')

  assert.equal(await lock.extend(1000), false)
  assert.equal(await lock.release(), false)
  assert.equal(await locks.releaseLock('a', lock.id), false)
  assert.deepEqual(await callbackArgs((callback) => lock.extend(1000, callback)), [null, false])
  assert.deepEqual(await callbackArgs((callback) => lock.release(callback)), [null, false])
  assert.equal(await redis.command('EXISTS', 'lock:a'), 1)
})

test('getAcquiredLock returns null for a free lock', async () => {
  assert.equal(await locks.getAcquiredLock('a'), null)
  assert.deepEqual(await callbackArgs((callback) => locks.getAcquiredLock('a', callback)), [
    null,
    null,
  ])
})

const INVALID = {
  'a name': [
    () => locks.acquire(''),
    (callback) => locks.acquire('', callback),
    'resourceName is required and must be a string',
  ],
  'the name of a lock to look up': [
    () => locks.getAcquiredLock(7),
    (callback) => locks.getAcquiredLock(7, callback),
    'resourceName is required and must be a string',
  ],
  'an owner': [
    () => locks.acquire('a', null),
    (callback) => locks.acquire('a', null, callback),
    'owner must be a string',
  ],
  'an owner among the options': [
    () => locks.acquire('a', { owner: 5 }),
    (callback) => locks.acquire('a', { owner: 5 }, callback),
    'owner must be a string',
  ],
  'an id': [
    () => locks.releaseLock('a'),
    (callback) => locks.releaseLock('a', undefined, callback),
    'id is required and must be a string',
  ],
  milliseconds: [
    () => locks.extendLock('a', 'id', '5'),
    (callback) => locks.extendLock('a', 'id', '5', callback),
    'milliseconds is required and must be a number',
  ],
}

for (const [what, [asPromise, asCallback, message]] of Object.entries(INVALID)) {
  test(`invalid input gives the same Error to a promise and a callback: ${what}`, async () => {
    const [error, ...others] = await callbackArgs(asCallback)
    assert.deepEqual([error.constructor, error.message, others], [Error, message, []])

    let promise
    assert.doesNotThrow(() => (promise = asPromise()))
    await assert.rejects(promise, { name: 'Error', message })
  })
}

test('a Redis error reply is a LockError with its redisCode', async () => {
  await redis.command('SET', 'lock:a', 'text')
  const wrongType = { name: 'LockError', code: 'ERR_LOCK_REDIS', redisCode: 'WRONGTYPE' }

  await assert.rejects(locks.getAcquiredLock('a'), wrongType)
  await assert.rejects(locks.releaseLock('a', 'id'), wrongType)
  const args = await callbackArgs((callback) => locks.extendLock('a', 'id', 1000, callback))
  assert.equal(args.length, 1)
  assert.ok(args[0] instanceof LockError)
  assert.equal(args[0].redisCode, 'WRONGTYPE')
})

test('an unreachable Redis is ERR_LOCK_UNREACHABLE, never false', async () => {
  const offline = distLock(`redis://127.0.0.1:${await freePort()}`, { connectTimeout: 100 })
  const unreachable = { name: 'LockError', code: 'ERR_LOCK_UNREACHABLE' }

  await Promise.all([
    assert.rejects(offline.acquire('a'), unreachable),
    assert.rejects(offline.acquire('a', { maxRetries: 0 }), unreachable),
    assert.rejects(offline.acquire('a', { timeout: 20 }), unreachable),
    assert.rejects(offline.getAcquiredLock('a'), unreachable),
    assert.rejects(offline.releaseLock('a', 'id'), unreachable),
    assert.rejects(offline.extendLock('a', 'id', 1000), unreachable),
  ])
  const args = await callbackArgs((callback) => offline.acquire('a', callback))
  assert.deepEqual([args.length, args[0].code], [1, 'ERR_LOCK_UNREACHABLE'])
})

test('an unknown outcome is ERR_LOCK_UNKNOWN, never false', async () => {
  const shortTimeouts = distLock(redis.url, { commandTimeout: 1200, connectTimeout: 1200 })
  const lock = await shortTimeouts.acquire('a')
  await redis.pause()
  const unknown = { name: 'LockError', code: 'ERR_LOCK_UNKNOWN' }
  try {
    await Promise.all([
      assert.rejects(shortTimeouts.acquire('b'), unknown),
      assert.rejects(shortTimeouts.acquire('c', { maxRetries: 0 }), unknown),
      assert.rejects(shortTimeouts.releaseLock('a', lock.id), unknown),
    ])
  } finally {
    redis.resume()
  }
})

const REASONS = [new Error('enough'), 'a text', 0, null, '', false, { an: 'object' }]

for (const reason of REASONS) {
  test(`an abort with the reason ${JSON.stringify(reason)} fails the call with that reason`, async () => {
    await locks.acquire('a')
    const controller = new AbortController()
    const { signal } = controller
    const promise = outcomeOf(locks.acquire('a', { signal }))
    const callback = callbackArgs((callback) => locks.acquire('a', { signal }, callback))

    controller.abort(reason)
    const late = outcomeOf(locks.acquire('a', { signal }))
    const lateCallback = callbackArgs((callback) => locks.acquire('a', { signal }, callback))

    for (const outcome of [await promise, await late]) {
      assert.deepEqual(outcome, { status: 'rejected', reason })
      assert.equal(outcome.reason, reason)
    }
    for (const args of [await callback, await lateCallback]) {
      assert.equal(args.length, 1)
      // A callback would mistake a falsy reason for success.
      if (reason) assert.equal(args[0], reason)
      else assert.equal(args[0].name, 'AbortError')
    }
  })
}

async function outcomeOf(promise) {
  const [outcome] = await Promise.allSettled([promise])
  return outcome
}

test('an abort that races with the grant yields the lock or the reason, and leaks no lock', async () => {
  for (let round = 0; round < 30; round++) {
    const controller = new AbortController()
    const lock = await locks.acquire('a')
    const waiting = outcomeOf(locks.acquire('a', { signal: controller.signal }))
    await locks.getAcquiredLock('a')

    // The release and the abort race, with different timing in each round.
    const released = lock.release()
    for (let turn = 0; turn < round % 6; turn++) await new Promise(setImmediate)
    controller.abort()
    await released
    const { status, value, reason } = await waiting

    if (status === 'fulfilled') await value.release()
    else assert.equal(reason, controller.signal.reason)
    // A leaked lock would block this acquire for 30 seconds.
    const next = await locks.acquire('a', { timeout: 10000 })
    assert.notEqual(next, false)
    await next.release()
  }
})

test('each method returns a promise without a callback, and undefined with one', async () => {
  const { id } = await locks.acquire('a')

  for (const call of [
    (...callback) => locks.acquire('b', ...callback),
    (...callback) => locks.getAcquiredLock('a', ...callback),
    (...callback) => locks.extendLock('a', id, 1000, ...callback),
    (...callback) => locks.releaseLock('a', id, ...callback),
  ]) {
    const promise = call()
    assert.ok(promise instanceof Promise)
    const value = await promise
    if (value.key === 'lock:b') await value.release()

    let returned = 'nothing yet'
    await callbackArgs((callback) => (returned = call(callback)))
    assert.equal(returned, undefined)
  }
})

test('the memory backend rejects an invalid ttl with the same message as Redis', async () => {
  const outcomes = [redis.url, 'memory:outcomes'].map(async (url) => {
    const lock = await distLock(url).acquire('a')
    const extend = (milliseconds) => lock.extend(milliseconds).catch(({ message }) => message)
    return [await extend(2 ** 62), await extend(2 ** 63), await extend(1.5), lock.state]
  })
  const [onRedis, inMemory] = await Promise.all(outcomes)

  assert.equal(onRedis[0], true)
  assert.match(onRedis[1], /out of range/)
  assert.deepEqual(inMemory, onRedis)
})
