'use strict'

// Once Redis has replied to the release of a lock object, its promise form sends no further command.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { promisify } = require('node:util')
const { runChild } = require('../support/child.js')
const { managerFor } = require('../support/manager.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const redis = sharedRedis()

for (const [what, scenario] of Object.entries({
  'a lock': { names: 'a' },
  'a list': { names: ['b', 'c'] },
  'a lock within its minHold': { names: 'd', minHold: 20_000 },
  'a lost lock': { names: 'e', isLost: true },
})) {
  test(`a program that releases ${what} in beforeExit exits`, async (t) => {
    const { code, messages } = await runChild(
      t,
      { url: redis.url, ...scenario },
      async ({ distLock, send, url, names, minHold, isLost }) => {
        const locks = distLock(url)
        const lock = await locks.acquire(names, { autoExtend: true, minHold })
        if (isLost) await locks.forceRelease(names)
        const results = []
        process.on('exit', () => send(...results))
        process.on('beforeExit', async () => {
          if (results.push(await lock.release()) > 9) process.exit(1)
        })
      },
    )

    assert.deepEqual([code, messages], [0, [[!scenario.isLost, false]]])
  })
}

test('the callback form, a call by id and a replaced releaseLock still reach Redis', async (t) => {
  const locks = managerFor(t, redis.url)
  const list = await locks.acquire(['restored'])
  const [lock] = list.locks
  await lock.release()
  const { releaseLock } = locks

  for (const release of [
    promisify(lock.release),
    promisify(list.release),
    () => locks.releaseLock('restored', lock.id),
    () => {
      locks.releaseLock = (...args) => releaseLock(...args)
      return lock.release()
    },
  ]) {
    await redis.command('HSET', lock.key, 'id', lock.id)
    assert.equal(await release(), true)
  }
})

for (const minHold of [0, 20_000]) {
  test(`a release that Redis refused can be repeated, with a minHold of ${minHold}`, async (t) => {
    const server = await startRedis(t)
    const lock = await managerFor(t, server.url).acquire('a', { minHold })
    await server.command('ACL', 'SETUSER', 'default', 'resetkeys')
    const [first] = await Promise.allSettled([lock.release(), lock.release()])
    assert.equal(first.reason?.redisCode, 'NOPERM')

    await server.command('ACL', 'SETUSER', 'default', 'allkeys')

    assert.equal(await lock.release(), true)
  })
}
