'use strict'

// Version 2's methods with restricted ACL users.

const assert = require('node:assert/strict')
const { callAsync, bothVersions } = require('../support/both-versions.js')

/** The commands that version 2 sends, plus those that a client needs to connect. */
const COMMANDS = '+eval +exists +hmset +pexpire +hget +del +hmget +info +ping +client +select'

const users = {
  'a user without channel permissions': 'on >secret ~* resetchannels +@all',
  'a user whose keys are lock:*': 'on >secret ~lock:* &* +@all',
  'a user whose keys are lock:*, without channels': 'on >secret ~lock:* resetchannels +@all',
  'a user who may not load scripts': 'on >secret ~lock:* &* +@all -script',
  'a user with the commands of version 2 only': `on >secret ~lock:* resetchannels -@all ${COMMANDS}`,
}
const names = Object.keys(users).map((_, index) => `user${index}`)

const { each } = bothVersions({
  users: Object.fromEntries(Object.values(users).map((rules, index) => [names[index], rules])),
})

for (const [index, who] of Object.keys(users).entries()) {
  const options = {
    kinds: ['redis-3.1', 'ioredis-5'],
    settings: { username: names[index], password: 'secret' },
  }

  each(
    `${who} can use all four methods`,
    async ({ locks, redis }) => {
      const { id } = await callAsync(locks.acquire, 'a', 'me')

      assert.equal(await redis.command('HGET', 'lock:a', 'id'), id)
      assert.equal((await callAsync(locks.getAcquiredLock, 'a')).owner, 'me')
      assert.equal(await callAsync(locks.extendLock, 'a', id, 5000), true)
      assert.equal(await callAsync(locks.releaseLock, 'a', id), true)
      assert.equal(await callAsync(locks.getAcquiredLock, 'a'), null)
    },
    options,
  )

  each(
    `${who} can wait for a lock`,
    async ({ locks, distLock, client, open }) => {
      const others = distLock(open())
      const lock = await callAsync(others.acquire, 'a')
      const waiting = [callAsync(locks.acquire, 'a'), callAsync(distLock(client).acquire, 'a')]
      assert.equal(await callAsync(distLock(client, { maxRetries: 1 }).acquire, 'a'), false)

      await callAsync(lock.release)
      const first = await Promise.race(waiting)
      await callAsync(first.release)
      const [one, other] = await Promise.all(waiting)

      assert.notEqual(one.id, other.id)
    },
    options,
  )

  each(
    `${who} gets a lock whose holder died`,
    async ({ locks, distLock, open }) => {
      await callAsync(distLock(open(), { ttl: 150 }).acquire, 'a')

      assert.equal((await callAsync(locks.acquire, 'a')).key, 'lock:a')
    },
    options,
  )
}
