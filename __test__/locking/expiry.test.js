'use strict'

// A Redis that stands still within a PEXPIRE for longer than its time deletes the key at once, in the middle of a script.

const assert = require('node:assert/strict')
const { beforeEach, test } = require('node:test')
const distLock = require('../..')
const { startPatchedRedis } = require('../support/patched-redis.js')
const { sharedRedis } = require('../support/redis.js')
const { queued } = require('../support/queue.js')

const redis = sharedRedis()
beforeEach(() => redis.command('FLUSHALL'))

/** It stands still whenever it is to set this time. */
const ttl = 1234

const STANDS_STILL = `
  local key, time = ...
  if command == 'PEXPIRE' and tonumber(time) == ${ttl} then return call('DEL', key) end
  return call(command, ...)`

async function slowLocks(t) {
  const { url } = await startPatchedRedis(t, redis, STANDS_STILL)
  const locks = distLock(url)
  t.after(() => locks.close())
  return locks
}

/** Has so many calls wait for the lock. */
async function waiting(locks, count, options) {
  for (let made = 0; made < count; made++) locks.acquire('a', options).catch(() => {})
  await queued(redis, count)
}

const MODES = { alone: {}, shared: { mode: 'shared' }, 'with a permit': { permits: 1 } }

for (const [how, mode] of Object.entries(MODES)) {
  test(`a lock that is handed on to be held ${how} is not left without an expiry`, async (t) => {
    const locks = await slowLocks(t)
    const lock = await locks.acquire('a')
    await waiting(locks, 2, { ...mode, ttl })

    await lock.release()

    assert.notEqual(await redis.command('PTTL', 'lock:a'), -1)
  })

  test(`nor is one that is held ${how} and extended`, async (t) => {
    const lock = await (await slowLocks(t)).acquire('a', { ...mode, ttl: 1000 })

    await lock.extend(ttl)

    assert.notEqual(await redis.command('PTTL', 'lock:a'), -1)
  })
}

test('nor is one that is stolen while others wait', async (t) => {
  const locks = await slowLocks(t)
  await locks.acquire('a')
  await waiting(locks, 1)
  let left

  await Promise.allSettled([
    locks.request(
      'a',
      { steal: true, ttl },
      async () => (left = await redis.command('PTTL', 'lock:a')),
    ),
  ])

  assert.ok(left === -2 || left > 0, `${left}`)
})

test('a share that is shortened does not take the others with it', async (t) => {
  const locks = await slowLocks(t)
  const [long, short] = await Promise.all([1, 2].map(() => locks.acquire('a', MODES.shared)))

  await short.extend(ttl)

  assert.equal(await long.release(), true)
})
