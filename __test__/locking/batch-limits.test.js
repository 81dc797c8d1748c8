'use strict'

// No script stalls Redis, however many large operations are in flight.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../../index.js')
const { startGateway } = require('../support/gateway.js')
const { startRedis } = require('../support/redis.js')

const times = (count, call) => Promise.all(Array.from({ length: count }, (_, index) => call(index)))

/** Counts scripts, and their scans of a shared lock, while `work` runs. */
async function countCalls(redis, work) {
  await redis.command('CONFIG', 'RESETSTAT')
  await work()
  const stats = await redis.command('INFO', 'commandstats')
  const calls = (name) => Number(new RegExp(`cmdstat_${name}:calls=(\\d+)`).exec(stats)?.[1] ?? 0)
  return { scans: calls('hgetall'), scripts: calls('eval') + calls('evalsha') }
}

test('a script scans the holders of at most one large shared lock', async (t) => {
  const redis = await startRedis(t)
  const locks = distLock(redis.url, { ttl: 600_000 })
  const names = ['a', 'b', 'c']
  const oldest = []
  for (const name of names) {
    oldest.push((await times(2100, () => locks.acquire(name, { mode: 'shared' })))[0].id)
  }
  // Stops the periodic checks of the held locks, which also scan the holders.
  await locks.close()
  const reader = distLock(redis.url, { connectTimeout: 9001 })
  await reader.info()

  const reads = await countCalls(redis, async () => {
    const holders = await times(12, (index) => reader.getAcquiredLock(names[index >> 2]))
    assert.deepEqual(
      holders.map(({ id }) => id),
      oldest.flatMap((id) => [id, id, id, id]),
    )
  })
  const query = await countCalls(redis, async () => {
    assert.equal((await reader.query()).held.length, 3 * 2100)
  })

  for (const { scans, scripts } of [reads, query]) {
    assert.ok(scans >= 3 && scans <= scripts, `${scans} scans in ${scripts} scripts`)
  }
})

test('large names are spread over several scripts, but a multi-lock is never split', async (t) => {
  const keyCounts = []
  const gateway = await startGateway(t, await startRedis(t), ([command, , count]) => {
    if (command === 'EVALSHA') keyCounts.push(Number(count))
  })
  const locks = distLock(gateway.url)
  const nameOf = (index) => `${index}`.padEnd(200_000, 'x')

  await times(3, (index) => locks.getAcquiredLock(nameOf(index)))
  // The fencing counter, and a lock key and a queue key for each name.
  assert.deepEqual(keyCounts.splice(0), [3, 3, 3])

  assert.ok(await locks.acquire([0, 1, 2].map(nameOf)))
  assert.ok(keyCounts.includes(7), String(keyCounts))
})

test('a backlog of calls from separate ticks shares scripts, and keeps its order', async (t) => {
  const redis = await startRedis(t)
  const locks = distLock(redis.url)
  await locks.info()
  const calls = []

  const { scripts } = await countCalls(redis, async () => {
    while (calls.length < 2000) {
      calls.push(locks.acquire(`name ${calls.length}`))
      await new Promise(process.nextTick)
    }
    await Promise.all(calls)
  })

  assert.ok(scripts < 0.9 * calls.length, `${scripts} scripts`)
  const tokens = (await Promise.all(calls)).map((lock) => lock.fencingToken)
  assert.ok(tokens.every((token, at) => at === 0 || token > tokens[at - 1]))
})
