'use strict'

// Recovery from a stall on a real Redis. `tests/simulation/slow_server.rs` checks rates and times.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../../index.js')
const { eventually } = require('../support/outcome.js')
const { startRedis } = require('../support/redis.js')
const { hold } = require('../support/web-locks.js')

const HOUR = 3_600_000
const CALLS = 3000
/** The initial size of the congestion window, until a second round trip adapts it to the latency. */
const WINDOW = 512

async function start(t) {
  const redis = await startRedis(t)
  const locks = distLock(redis.url, { connectTimeout: HOUR, commandTimeout: HOUR, ttl: HOUR })
  t.after(() => locks.close())
  return { redis, locks }
}

test('after a stall, only the calls that were sent are rolled back, and calls succeed again', async (t) => {
  const { redis, locks } = await start(t)
  // Its release would be the second round trip.
  const first = await hold(locks, 'connect')
  await redis.pause()
  const call = (prefix, options) =>
    Array.from({ length: CALLS }, (_, number) =>
      locks.request(`${prefix} ${number}`, options, () => 'done').catch((error) => error),
    )

  const errors = await Promise.all(call('timed', { timeout: 1000 }))
  const unlimited = call('unlimited', {})
  redis.resume()
  first.open()
  await first.done
  const results = await Promise.all(unlimited)

  const unsent = errors.filter(({ code }) => code !== 'ERR_LOCK_UNKNOWN')
  assert.ok(unsent.length >= CALLS - WINDOW - 1, `${unsent.length} calls were not sent`)
  for (const { code, message } of unsent) {
    assert.equal(code, 'ERR_LOCK_UNREACHABLE')
    assert.match(message, /overloaded/)
  }
  assert.deepEqual(new Set(results), new Set(['done']))
  await eventually(
    async () => (await redis.lockKeys()).length === 0,
    'all attempts are rolled back',
  )
})

test('a reconnect uploads the scripts only if the server lacks them', async (t) => {
  const { redis, locks } = await start(t)
  await locks.request('connect', () => {})
  const uploadsAfterReconnect = async () => {
    await redis.command('CONFIG', 'RESETSTAT')
    await redis.command('CLIENT', 'KILL', 'TYPE', 'normal')
    await locks.getAcquiredLock('reconnect')
    return /cmdstat_script\|load/.test(await redis.command('INFO', 'commandstats'))
  }

  assert.equal(await uploadsAfterReconnect(), false)
  await redis.command('SCRIPT', 'FLUSH')
  assert.equal(await uploadsAfterReconnect(), true)
})
