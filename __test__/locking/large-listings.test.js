'use strict'

// `query()` with more locks, waiters or bytes than fit into one reply.

const assert = require('node:assert/strict')
const { before, beforeEach, test } = require('node:test')
const distLock = require('../..')
const { eventually } = require('../support/outcome.js')
const { sharedRedis } = require('../support/redis.js')

let locks
const redis = sharedRedis()
before(async () => {
  await redis.started
  locks = distLock(redis.url)
})
beforeEach(() => redis.command('FLUSHALL'))

/** Writes locks `job:1` and so on, as version 2 did. */
function fill(count) {
  const script = `for i = 1, ARGV[1] do
    redis.call('HSET', 'lock:job:' .. i, 'id', i, 'owner', 'worker')
    redis.call('PEXPIRE', 'lock:job:' .. i, 600000)
  end`
  return redis.command('EVAL', script, 0, count)
}

/** How often a command was executed since CONFIG RESETSTAT. */
async function calls(command) {
  const stats = await redis.command('INFO', 'commandstats')
  return Number(new RegExp(`cmdstat_${command}:calls=(\\d+)`).exec(stats)?.[1] ?? 0)
}

test('query reads up to 500 locks in one script, and more in batches', async () => {
  for (const [count, scripts] of [
    [500, 1],
    [2000, 20],
  ]) {
    await fill(count)
    await locks.query()
    await redis.command('CONFIG', 'RESETSTAT')

    const { held } = await locks.query()

    assert.equal(new Set(held.map(({ name }) => name)).size, count)
    assert.equal(await calls('eval'), scripts)
  }
})

test('query lists 600 waiters of one lock in order', async () => {
  const lock = await locks.acquire('a', 'first')
  const owners = Array.from({ length: 600 }, (_, number) => `${number}`)
  const waiting = owners.map((owner) => locks.acquire('a', { owner, timeout: 60000 }))
  await eventually(async () => {
    return Number(await redis.command('ZCOUNT', 'dist-lock:queue:{lock:a}', 0, '+inf')) === 600
  }, 'all wait')

  const { held, pending } = await locks.query()

  assert.deepEqual([held.length, held[0].owner], [1, 'first'])
  assert.deepEqual(
    pending.map(({ owner }) => owner),
    owners,
  )
  assert.deepEqual([pending[0].position, pending.at(-1).position], [1, 600])
  await lock.release()
  for (const next of waiting) await (await next).release()
})

test('query reads long names in smaller batches', async () => {
  const script = `for i = 1, ARGV[1] do redis.call('HSET', 'lock:' .. string.rep(i .. ' ', 5e4), 'id', i) end`
  await redis.command('EVAL', script, 0, 40)
  await redis.command('CONFIG', 'RESETSTAT')

  const { held } = await locks.query()

  assert.equal(held.length, 40)
  // It would take 4 calls if the length of the names were ignored.
  assert.ok((await calls('scan')) > 5)
  assert.ok((await calls('eval')) > 8)
})

test('query returns names and owners that exceed the buffer of one native call', async () => {
  const names = Array.from({ length: 5 }, (_, number) => `${number}${'é🔒'.repeat(2e5)}`)
  for (const name of names) await locks.acquire(name, { owner: name })
  await locks.acquire('short')

  const { held } = await locks.query()

  const both = ({ name, owner }) => `${name} ${owner}`
  const expected = [...names.map((name) => `${name} ${name}`), both(held.at(-1))]
  assert.equal(held.at(-1).name, 'short')
  assert.ok(held.every((info, at) => both(info) === expected[at]))
})
