'use strict'

// A hash without an expiry is the user's data, even if its fields are named like those of a lock.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../../index.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis({ users: { classic: 'on >secret ~account:* +@all' } })

const HASHES = {
  'an exclusive lock': { id: 1, fence: 17, balance: 100 },
  'a lock with waiters': { id: 1, fence: 17, queued: 3 },
  'a shared lock': { fence: 17, capacity: 5, ends: 1, '=x': '9007199254740000 1 me' },
  'a shared lock that has ended': { fence: 17, capacity: 5, ends: 1, '=x': '1 1 me' },
}

const CALLS = {
  acquire: (locks, name) => locks.acquire(name, { maxRetries: 3 }),
  request: (locks, name) => locks.request(name, { ifAvailable: true }, Boolean),
  'a permit': (locks, name) => locks.acquire(name, { permits: 5, maxRetries: 3 }),
  'a multi-lock': (locks, name) => locks.acquire([name, `${name}+`], { maxRetries: 3 }),
  'polling mode': (_, name) => {
    const settings = { host: redis.host, port: redis.port, username: 'classic', password: 'secret' }
    return distLock(settings, { keyPrefix: '' }).acquire(name, { maxRetries: 1 })
  },
}

for (const [shape, fields] of Object.entries(HASHES)) {
  for (const [kind, call] of Object.entries(CALLS)) {
    test(`${kind} does not modify data that resembles ${shape}`, async () => {
      const name = `account:${shape}:${kind}`
      await redis.command('HSET', name, ...Object.entries(fields).flat())
      const before = await redis.command('HGETALL', name)
      const locks = distLock(redis.url, { keyPrefix: '' })
      await locks.info()

      assert.equal(await call(locks, name), false)

      await locks.query()
      assert.deepEqual(await redis.command('HGETALL', name), before)
      assert.equal(await redis.command('PTTL', name), -1)
    })
  }
}
