'use strict'

// Who holds and who waits, where there are more locks, waiters or letters than fit into one answer.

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

/** How often a command was carried out since CONFIG RESETSTAT. */
async function calls(command) {
  const stats = await redis.command('INFO', 'commandstats')
  return Number(new RegExp(`cmdstat_${command}:calls=(\\d+)`).exec(stats)?.[1] ?? 0)
}

test('up to 500 locks are looked at in one moment, and of more a few at a time', async () => {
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

test('all who wait for one lock are listed in order, but not by one script', async () => {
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

test('long names are looked for a few at a time, too', async () => {
  const script = `for i = 1, ARGV[1] do redis.call('HSET', 'lock:' .. string.rep(i .. ' ', 5e4), 'id', i) end`
  await redis.command('EVAL', script, 0, 40)
  await redis.command('CONFIG', 'RESETSTAT')

  const { held } = await locks.query()

  assert.equal(held.length, 40)
  // It would take 4 if letters did not count.
  assert.ok((await calls('scan')) > 5)
  assert.ok((await calls('eval')) > 8)
})

test('names and owners may be longer than all that crosses into JavaScript at once', async () => {
  const names = Array.from({ length: 5 }, (_, number) => `${number}${'é🔒'.repeat(2e5)}`)
  for (const name of names) await locks.acquire(name, { owner: name })
  await locks.acquire('short')

  const { held } = await locks.query()

  const both = ({ name, owner }) => `${name} ${owner}`
  const expected = [...names.map((name) => `${name} ${name}`), both(held.at(-1))]
  assert.equal(held.at(-1).name, 'short')
  assert.ok(held.every((info, at) => both(info) === expected[at]))
})
