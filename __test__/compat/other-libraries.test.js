'use strict'

// Rolling deploys from redlock and redis-semaphore, with the settings of docs/migration.md.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const Redis = require('ioredis-5')
const { Mutex } = require('redis-semaphore')
const { default: Redlock } = require('redlock')
const { managerFor } = require('../support/manager.js')
const { startRedis } = require('../support/redis.js')

/** The grants that each side must get. */
const TURNS = 10

/** `keyPrefix` and `name` add up to the old library's key. */
const LIBRARIES = {
  redlock: {
    keyPrefix: 'locks:',
    name: 'invoice:42',
    withOldLock(client) {
      const redlock = new Redlock([client], { retryCount: -1 })
      return (work) => redlock.using(['locks:invoice:42'], 10_000, work)
    },
  },
  'redis-semaphore': {
    keyPrefix: 'mutex:',
    name: 'invoice:42',
    withOldLock: (client) => async (work) => {
      const mutex = new Mutex(client, 'invoice:42', { acquireTimeout: 60_000 })
      await mutex.acquire()
      await work().finally(() => mutex.release())
    },
  },
}

for (const [library, { keyPrefix, name, withOldLock }] of Object.entries(LIBRARIES)) {
  test(`${library} and dist-lock exclude each other on a mutex, and both are served`, async (t) => {
    const { url } = await startRedis(t)
    const client = new Redis(url)
    t.after(() => client.disconnect())
    const locks = managerFor(t, url, { keyPrefix })
    const withNewLock = (work) => locks.request(name, work)
    const sides = { old: withOldLock(client), new: withNewLock }
    const turns = { old: 0, new: 0 }
    let [holders, overlaps] = [0, 0]

    async function contend(side) {
      while (Math.min(turns.old, turns.new) < TURNS) {
        await sides[side](async () => {
          if (++holders > 1) overlaps += 1
          await sleep(10)
          holders -= 1
          turns[side] += 1
        })
        // Four callers keep the lock busy for about 70 % of the time at most.
        await sleep(45)
      }
    }
    await Promise.all(['old', 'new', 'old', 'new'].map(contend))

    assert.equal(overlaps, 0)
  })
}
