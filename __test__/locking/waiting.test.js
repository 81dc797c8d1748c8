'use strict'

// The order in which waiters of one process get a lock.

const assert = require('node:assert/strict')
const { before, beforeEach, test } = require('node:test')
const distLock = require('../..')
const { sharedRedis } = require('../support/redis.js')
const { range, recordAndRelease } = require('../support/queue.js')

let locks
const redis = sharedRedis()
before(async () => {
  await redis.started
  locks = distLock(redis.url)
})
beforeEach(() => redis.command('FLUSHALL'))

test('waiters get the lock in the order of their calls', async () => {
  const lock = await locks.acquire('a')
  const order = []
  const turns = range(20).map((index) => recordAndRelease(order, index, locks.acquire('a')))

  await lock.release()
  await Promise.all(turns)

  assert.deepEqual(order, range(20))
})

test('waiters of several managers on one connection get the lock in order', async () => {
  const managers = [
    locks,
    distLock(redis.url, { retryDelay: 5 }),
    distLock(redis.url, { ttl: 5000 }),
  ]
  const lock = await locks.acquire('a')
  const order = []
  const turns = range(21).map((index) =>
    recordAndRelease(order, index, managers[index % managers.length].acquire('a')),
  )

  await lock.release()
  await Promise.all(turns)

  assert.deepEqual(order, range(21))
})

test('waiters with callbacks and with promises get the lock in order', async () => {
  const lock = await locks.acquire('a')
  const order = []
  const turns = range(10).map((index) => {
    if (index % 2 === 0) return recordAndRelease(order, index, locks.acquire('a'))
    return new Promise((resolve, reject) => {
      locks.acquire('a', (error, next) => {
        if (error) return reject(error)
        order.push(index)
        next.release(resolve)
      })
    })
  })

  await lock.release()
  await Promise.all(turns)

  assert.deepEqual(order, range(10))
})

test('200 waiters for one lock are all served, in order, and one at a time', async () => {
  const order = []
  let inside = 0

  await Promise.all(
    range(200).map(async (index) => {
      const lock = await locks.acquire('a')
      inside += 1
      assert.equal(inside, 1)
      order.push(index)
      await new Promise(setImmediate)
      inside -= 1
      assert.equal(await lock.release(), true)
    }),
  )

  assert.deepEqual(order, range(200))
})

test('an acquire in the tick of a release does not overtake waiters', async () => {
  const lock = await locks.acquire('a')
  const order = []
  const turns = [0, 1].map((index) => recordAndRelease(order, index, locks.acquire('a')))
  await locks.getAcquiredLock('a')

  lock.release()
  turns.push(recordAndRelease(order, 2, locks.acquire('a')))
  await Promise.all(turns)

  assert.deepEqual(order, [0, 1, 2])
})

test('a waiter that timed out does not block later waiters', async () => {
  const lock = await locks.acquire('a')
  const order = []
  const withTimeout = locks.acquire('a', { timeout: 1000 })
  const turns = [recordAndRelease(order, 'second', locks.acquire('a'))]
  const withMaxRetries = locks.acquire('a', { maxRetries: 1, retryDelay: 5 })
  turns.push(recordAndRelease(order, 'fourth', locks.acquire('a')))

  assert.equal(await withTimeout, false)
  assert.equal(await withMaxRetries, false)
  await lock.release()
  await Promise.all(turns)

  assert.deepEqual(order, ['second', 'fourth'])
})

test('waiters for one resource do not block another resource', async () => {
  const lock = await locks.acquire('a')
  const waiting = range(50).map(() => locks.acquire('a', { timeout: 60000 }))

  const other = await locks.acquire('b')

  assert.equal(other.acquiredOnAttempt, 1)
  await lock.release()
  for (const waiter of waiting) await (await waiter).release()
})

test('the first waiter gets a lock that expires', async () => {
  const order = []
  await locks.acquire('a', { ttl: 1000 })

  await Promise.all(range(3).map((index) => recordAndRelease(order, index, locks.acquire('a'))))

  assert.deepEqual(order, [0, 1, 2])
})

test('the first waiter gets a lock whose key is deleted', async () => {
  const order = []
  await redis.command('HSET', 'lock:a', 'id', 'other', 'owner', 'other')
  const turns = range(3).map((index) => recordAndRelease(order, index, locks.acquire('a')))
  await locks.getAcquiredLock('a')

  await redis.command('DEL', 'lock:a')
  await Promise.all(turns)

  assert.deepEqual(order, [0, 1, 2])
})

test('waiters on two connections are all served', async () => {
  const [one, other] = [locks, distLock(`unix://${redis.path}`)]
  let served = 0

  await Promise.all(
    range(40).map(async (index) => {
      const lock = await (index % 2 ? one : other).acquire('a')
      served += 1
      await lock.release()
    }),
  )

  assert.equal(served, 40)
})

test('a thousand resources can be locked at once', async () => {
  const held = await Promise.all(range(1000).map((index) => locks.acquire(`a${index}`)))

  assert.equal(new Set(held.map(({ id }) => id)).size, 1000)
  const released = await Promise.all(held.map((lock) => lock.release()))
  assert.ok(released.every((value) => value === true))
  assert.deepEqual(await redis.command('KEYS', 'lock:*'), [])
})
