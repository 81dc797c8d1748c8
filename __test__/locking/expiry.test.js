'use strict'

// If Redis stalls inside a PEXPIRE for longer than the TTL, it deletes the key in mid-script.

const assert = require('node:assert/strict')
const { beforeEach, test } = require('node:test')
const distLock = require('../..')
const { startPatchedRedis } = require('../support/patched-redis.js')
const { sharedRedis } = require('../support/redis.js')
const { queued } = require('../support/queue.js')

const redis = sharedRedis()
beforeEach(() => redis.command('FLUSHALL'))

/** The patched server simulates a stall whenever a script sets this TTL. */
const ttl = 1234

const STALL = `
  local key, time = ...
  if command == 'PEXPIRE' and tonumber(time) == ${ttl} then return call('DEL', key) end
  return call(command, ...)`

async function slowLocks(t) {
  const { url } = await startPatchedRedis(t, redis, STALL)
  const locks = distLock(url)
  t.after(() => locks.close())
  return locks
}

/** Queues `count` waiters for the lock. */
async function queueWaiters(locks, count, options) {
  for (let made = 0; made < count; made++) locks.acquire('a', options).catch(() => {})
  await queued(redis, count)
}

const MODES = { exclusive: {}, shared: { mode: 'shared' }, semaphore: { permits: 1 } }

for (const [how, mode] of Object.entries(MODES)) {
  test(`${how}: a stall during a handoff leaves no key without an expiry`, async (t) => {
    const locks = await slowLocks(t)
    const lock = await locks.acquire('a')
    await queueWaiters(locks, 2, { ...mode, ttl })

    await lock.release()

    assert.notEqual(await redis.command('PTTL', 'lock:a'), -1)
  })

  test(`${how}: a stall during an extend leaves no key without an expiry`, async (t) => {
    const lock = await (await slowLocks(t)).acquire('a', { ...mode, ttl: 1000 })

    await lock.extend(ttl)

    assert.notEqual(await redis.command('PTTL', 'lock:a'), -1)
  })
}

test('a stall during a steal with waiters leaves no key without an expiry', async (t) => {
  const locks = await slowLocks(t)
  await locks.acquire('a')
  await queueWaiters(locks, 1)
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

test('a stall while one shared holder shortens its lease does not remove the other holders', async (t) => {
  const locks = await slowLocks(t)
  const [long, short] = await Promise.all([1, 2].map(() => locks.acquire('a', MODES.shared)))

  await short.extend(ttl)

  assert.equal(await long.release(), true)
})
