'use strict'

// `query()` with more waiters than one script returns.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../..')
const { eventually } = require('../support/outcome.js')
const { startRedis } = require('../support/redis.js')

test('query lists all waiters in order, and batches the names that follow a long queue', async (t) => {
  const redis = await startRedis(t)
  const [locks, other] = [distLock(redis.url), distLock(redis.url)]
  const waiters = { a: 300, b: 300, c: 1100, d: 500 }
  for (let number = 100; number < 200; number++) waiters[`e${number}`] = number % 2
  const expected = []
  for (const [name, count] of Object.entries(waiters)) {
    for (let number = 0; number <= count; number++) {
      locks.request(name, { owner: `${number}` }, () => new Promise(() => {})).catch(() => {})
      if (number > 0) expected.push(`${name} ${number} ${number}`)
    }
  }
  await eventually(async () => (await other.query()).pending.length >= expected.length, 'all wait')
  await redis.command('CONFIG', 'RESETSTAT')

  const { held, pending } = await other.query()

  const stats = await redis.command('INFO', 'commandstats')
  await locks.close()
  const listed = pending.map(({ name, owner, position }) => `${name} ${owner} ${position}`)
  assert.deepEqual(listed, expected)
  assert.deepEqual(held.map(({ name }) => name).sort(), Object.keys(waiters))
  const calls = [...stats.matchAll(/cmdstat_eval\w*:calls=(\d+)/g)]
  const scripts = calls.reduce((sum, [, count]) => sum + Number(count), 0)
  assert.ok(scripts < 50, `${scripts} scripts`)
})
