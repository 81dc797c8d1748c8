'use strict'

// The shape and behaviour of version 2's lock object.

const assert = require('node:assert/strict')
const { setTimeout: sleep } = require('node:timers/promises')
const { callAsync, bothVersions, ID } = require('../support/both-versions.js')

const { each, same, differs } = bothVersions()

const FIELDS = ['key', 'id', 'owner', 'release', 'extend', 'acquiredOnAttempt', 'acquireDelay']
const PLAIN = { writable: true, enumerable: true, configurable: true }

/** Describes an object's properties without their values. */
function shape(object) {
  return Object.entries(Object.getOwnPropertyDescriptors(object)).map(
    ([name, { value, ...flags }]) => [name, typeof value, value?.length, flags],
  )
}

each('a lock has its properties in order', async ({ locks }) => {
  assert.deepEqual(Object.keys(await callAsync(locks.acquire, 'a')), FIELDS)
})

each('a lock from getAcquiredLock has the first five properties', async ({ locks }) => {
  await callAsync(locks.acquire, 'a')

  assert.deepEqual(Object.keys(await callAsync(locks.getAcquiredLock, 'a')), FIELDS.slice(0, 5))
})

each('a lock is a plain object with plain, writable properties', async ({ locks }) => {
  const acquired = await callAsync(locks.acquire, 'a')
  const found = await callAsync(locks.getAcquiredLock, 'a')

  for (const lock of [acquired, found]) {
    assert.equal(lock.constructor, Object)
    assert.equal(Object.prototype.toString.call(lock), '[object Object]')
    for (const name of Object.keys(lock)) {
      const { value, ...flags } = Object.getOwnPropertyDescriptor(lock, name)
      assert.deepEqual(flags, PLAIN, name)
    }
    assert.ok(Object.isExtensible(lock))
  }
})

same('lock objects have the same shape in both versions', async ({ locks }) => {
  const acquired = await callAsync(locks.acquire, 'a', 'me')
  const found = await callAsync(locks.getAcquiredLock, 'a')

  const json = (lock) => JSON.stringify({ ...lock, id: '', acquireDelay: 0 })
  const enumerable = (lock) => shape({ ...lock, id: '' })
  return [acquired, found].map((lock) => [enumerable(lock), json(lock)])
})

each('ids are unique and consist of c and 24 characters from [a-z0-9]', async ({ locks }) => {
  const ids = new Set()
  for (let index = 0; index < 200; index++)
    ids.add((await callAsync(locks.acquire, `a${index}`)).id)

  assert.equal(ids.size, 200)
  for (const id of ids) assert.match(id, ID)
})

each('an uncontended lock is acquired on attempt 1', async ({ locks }) => {
  assert.equal((await callAsync(locks.acquire, 'a')).acquiredOnAttempt, 1)
})

each('a contended lock is acquired on a later attempt', async ({ distLock, client }) => {
  const patient = distLock(client, { retryDelay: 10 })
  let lock = await callAsync(patient.acquire, 'a')

  // A connection's first wait starts the subscription, so only later waits queue with their first request.
  for (let wait = 1; wait <= 20; wait++) {
    const waiting = callAsync(patient.acquire, 'a')
    // This reply follows that of the first attempt.
    await callAsync(patient.getAcquiredLock, 'a')
    await callAsync(lock.release)
    lock = await waiting

    assert.ok(lock.acquiredOnAttempt > 1, `wait ${wait} reports ${lock.acquiredOnAttempt}`)
  }
})

differs('acquireDelay is the time it took, in whole milliseconds', async (world) => {
  const { locks } = world
  const lock = await callAsync(locks.acquire, 'a')

  const started = performance.now()
  const waiting = callAsync(locks.acquire, 'a')
  // After this reply, the native thread has started the call's clock.
  await callAsync(locks.getAcquiredLock, 'a')
  await sleep(100)
  await callAsync(lock.release)
  const { acquireDelay } = await waiting
  const took = performance.now() - started

  assert.ok(Number.isInteger(acquireDelay), `${acquireDelay}`)
  assert.ok(acquireDelay > 90 && acquireDelay <= took + 1, `${acquireDelay} of ${took}`)
})

each('changing the fields of a lock changes nothing', async ({ locks, redis }) => {
  const lock = await callAsync(locks.acquire, 'a')
  Object.assign(lock, { key: 'lock:b', id: 'other', owner: 'other' })

  assert.equal(await callAsync(lock.extend, 5000), true)
  assert.equal(await callAsync(lock.release), true)
  assert.deepEqual(await redis.lockKeys(), [])
})

each(
  'changing the fields of a lock that was looked up changes nothing',
  async ({ locks, redis }) => {
    await callAsync(locks.acquire, 'a')
    const lock = await callAsync(locks.getAcquiredLock, 'a')
    Object.assign(lock, { key: 'lock:b', id: 'other', owner: 'other' })

    assert.equal(await callAsync(lock.extend, 5000), true)
    assert.equal(await callAsync(lock.release), true)
    assert.deepEqual(await redis.lockKeys(), [])
  },
)

each('release and extend work when destructured from the lock', async ({ locks }) => {
  const { release, extend } = await callAsync(locks.acquire, 'a')
  assert.equal(await callAsync(extend, 5000), true)
  assert.equal(await callAsync(release), true)

  await callAsync(locks.acquire, 'a')
  const found = await callAsync(locks.getAcquiredLock, 'a')
  assert.equal(await callAsync(found.extend, 5000), true)
  assert.equal(await callAsync(found.release), true)
})

each("a lock's methods delegate to the manager's current methods", async ({ locks }) => {
  const acquired = await callAsync(locks.acquire, 'a')
  const found = await callAsync(locks.getAcquiredLock, 'a')
  const calls = []
  locks.releaseLock = function (...args) {
    calls.push(['release', this === locks, ...args])
  }
  locks.extendLock = function (...args) {
    calls.push(['extend', this === locks, ...args])
  }
  const callback = () => assert.fail('the stub does not call it')

  for (const lock of [acquired, found]) {
    assert.equal(lock.release(callback), undefined)
    assert.equal(lock.extend(1000, callback), undefined)
  }

  const { id } = acquired
  const both = [
    ['release', true, 'a', id, callback],
    ['extend', true, 'a', id, 1000, callback],
  ]
  assert.deepEqual(calls, [...both, ...both])
})

each('a lock stops using a stubbed manager method once it is restored', async ({ locks }) => {
  const lock = await callAsync(locks.acquire, 'a')
  const { releaseLock } = locks
  locks.releaseLock = (name, id, callback) => callback(new Error('stubbed'))
  await assert.rejects(callAsync(lock.release), { message: 'stubbed' })

  locks.releaseLock = releaseLock

  assert.equal(await callAsync(lock.release), true)
})

differs('without a callback release() and extend() return promises', async ({ locks }) => {
  const acquired = await callAsync(locks.acquire, 'a')
  assert.equal(await acquired.extend(1000), true)
  assert.equal(await acquired.release(), true)
  assert.equal(await acquired.release(), false)
  assert.equal(await acquired.extend(1000), false)

  await callAsync(locks.acquire, 'a')
  const found = await callAsync(locks.getAcquiredLock, 'a')
  assert.equal(await found.extend(1000), true)
  assert.equal(await found.release(), true)
})

differs('an undefined callback counts as no callback', async ({ locks }) => {
  const lock = await locks.acquire('a', 'me', undefined)

  assert.equal((await locks.getAcquiredLock('a', undefined)).id, lock.id)
  assert.equal(await lock.extend(1000, undefined), true)
  assert.equal(await locks.extendLock('a', lock.id, 1000, undefined), true)
  assert.equal(await lock.release(undefined), true)
  assert.equal(await locks.releaseLock('a', lock.id, undefined), false)
})

differs(
  "lock.release() without a callback, as in version 2's README, releases the lock",
  async (world) => {
    const { locks } = world

    await new Promise((resolve) => {
      locks.acquire('a', (error, lock) => {
        lock.release()
        resolve()
      })
    })

    assert.equal((await locks.acquire('a')).acquiredOnAttempt, 1)
  },
)
