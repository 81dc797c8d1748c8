'use strict'

// In version 2, `false` means that the last try of `maxRetries` found the lock busy.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { setTimeout: sleep } = require('node:timers/promises')
const { callAsync, bothVersions } = require('../support/both-versions.js')
const { startProxy } = require('../support/proxy.js')

const { each } = bothVersions()

const RETRY_DELAY = 10

each('after an earlier wait, an overdue last try acquires a deleted lock', async (world) => {
  const { t, distLock, open, locks, redis } = world
  const proxy = await startProxy(t, redis)
  const client = open({ port: proxy.port })
  // Version 3 subscribes during its first wait, so only later calls queue at once.
  await callAsync(distLock(client, { ttl: 200 }).acquire, 'earlier')
  await callAsync((await callAsync(distLock(client).acquire, 'earlier')).release)
  const { key } = await callAsync(locks.acquire, 'job')
  const limited = distLock(client, { maxRetries: 1, retryDelay: RETRY_DELAY })
  // A timer fires late only now and then. A delayed first reply always makes the last try overdue.
  proxy.delay.reply = once(proxy, 'reply')
    .then(() => redis.command('DEL', key))
    .then(() => sleep(2 * RETRY_DELAY))

  const lock = await callAsync(limited.acquire, 'job')

  assert.notEqual(lock, false)
  assert.equal(await redis.command('HGET', key, 'id'), lock.id)
})
