'use strict'

// Every caller in a local queue gets the right outcome, whichever of them sends the request: a busy
// lock returns `false`, and a failure throws.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../../index.js')
const { eventually, failure } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis()

/** Timeouts that are shorter than the polling interval, but long enough for a reply under load. */
const TIMEOUTS = [0, 1500, 2000]
const retryDelay = 20000

test('a later caller with a short timeout gets false for a busy lock', async (t) => {
  const locks = distLock(redis.url, { retryDelay })
  const held = await locks.acquire('late')
  const controller = new AbortController()
  const first = locks.acquire('late', { signal: controller.signal }).catch(() => {})
  t.after(() => controller.abort())
  // After this round trip, the first caller has made its attempt and is waiting.
  await locks.getAcquiredLock('a round trip')

  const late = TIMEOUTS.flatMap((timeout) => [
    locks.acquire('late', { timeout }),
    locks.acquire('late', { maxRetries: 0 }),
    locks.acquire('late', { maxRetries: 1, retryDelay: timeout || 1 }),
  ])
  for (const result of await Promise.all(late)) assert.equal(result, false)
  controller.abort()
  await Promise.all([first, held.release()])
})

test('each of many callers with a short timeout gets false for a busy lock', async () => {
  const locks = distLock(redis.url, { retryDelay })
  const held = await locks.acquire('short')

  const calls = Array.from({ length: 500 }, (_, at) => {
    return locks.acquire('short', { timeout: TIMEOUTS[1] + (at % 40) })
  })

  for (const result of await Promise.all(calls)) assert.equal(result, false)
  await held.release()
})

test('the memory backend returns false for a busy lock, however short the timeout', async () => {
  const locks = distLock('memory:', { retryDelay: 200 })
  const held = await locks.acquire('little')

  const calls = Array.from({ length: 500 }, (_, at) => {
    return locks.acquire('little', { timeout: 1 + (at % 40) })
  })

  for (const result of await Promise.all(calls)) assert.equal(result, false)
  await held.release()
})

test('all queued callers fail when Redis becomes unreachable', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url, { commandTimeout: 200, connectTimeout: 5000 })
  await redis.command('HSET', 'lock:gone', 'id', 'another', 'owner', '')
  const calls = Array.from({ length: 5 }, () => locks.acquire('gone', { timeout: 800 }))
  await locks.getAcquiredLock('a round trip')

  proxy.refuse()
  proxy.hangUp()

  const errors = await Promise.all(calls.map((call) => failure(call, 800)))
  for (const { code } of errors) assert.match(code, /^ERR_LOCK_(UNREACHABLE|UNKNOWN)$/)
})

test('a short outage fails no queued caller', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url, { commandTimeout: 200, retryDelay: 20 })
  const held = await distLock(redis.url).acquire('over')
  const calls = Array.from({ length: 10 }, () => locks.acquire('over'))
  await locks.getAcquiredLock('a round trip')
  proxy.mode = 'hang up'
  proxy.hangUp()
  await eventually(() => proxy.connections >= 3, 'connection attempts')

  proxy.mode = 'pass'
  await held.release()

  const released = calls.map(async (call) => (await call).release())
  for (const result of await Promise.all(released)) assert.equal(result, true)
})

test('a timeout of the first queued caller during an outage does not fail the others', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url, { commandTimeout: 200, connectTimeout: 20000 })
  proxy.mode = 'hang up'
  const first = locks.acquire('others', { timeout: 200 })
  const second = locks.acquire('others', { timeout: 15000 })
  await failure(first, 200)

  proxy.mode = 'pass'

  assert.equal(await (await second).release(), true)
})
