'use strict'

// `await using` releases a lock and closes a manager at the end of a block.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../..')

const asyncDispose = Symbol.asyncDispose ?? Symbol.for('nodejs.asyncDispose')

let backends = 0
/** Two managers on the same backend. */
const openTwo = () => {
  const url = `memory:await-using-${++backends}`
  return [distLock(url), distLock(url)]
}

test('a lock is released at the end of an `await using` block', async () => {
  const [locks, other] = openTwo()
  const lock = await locks.acquire('a')

  assert.equal(await lock[asyncDispose](), undefined)

  assert.equal(await other.getAcquiredLock('a'), null)
  assert.equal(lock.state, 'released')
})

test('disposing of a lost lock does not throw', async () => {
  const [locks, other] = openTwo()
  const lock = await locks.acquire('a')
  await other.forceRelease('a')

  assert.equal(await lock[asyncDispose](), undefined)
})

test('a failed release at the end of an `await using` block does not throw', async () => {
  const [locks] = openTwo()
  const lock = await locks.acquire('a')
  locks.releaseLock = () => Promise.reject(new Error('Redis is down'))
  await assert.rejects(lock.release())

  assert.equal(await lock[asyncDispose](), undefined)
})

test('a manager is closed at the end of an `await using` block', async () => {
  const [locks, other] = openTwo()
  const lock = await locks.acquire('a')

  assert.equal(await locks[asyncDispose](), undefined)

  await assert.rejects(locks.acquire('b'), { code: 'ERR_LOCK_CLOSED' })
  assert.equal((await other.getAcquiredLock('a')).id, lock.id)
})

test('asyncDispose is not enumerable', async () => {
  const [locks] = openTwo()
  const lock = await locks.acquire('a')

  assert.equal(typeof locks[asyncDispose], 'function')
  assert.ok(!Object.keys(locks).includes('asyncDispose'))
  assert.deepEqual(Object.getOwnPropertySymbols(lock), [])
})
