'use strict'

// For each way in which Redis can fail: the error of each call, its deadline, and automatic
// recovery.

const assert = require('node:assert/strict')
const { on, once } = require('node:events')
const { describe, test } = require('node:test')
const { setImmediate: nextTurn, setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../../index.js')
const { runChild } = require('../support/child.js')
const {
  CALLS,
  TIMING_SLACK,
  assertLockError,
  eventually,
  failure,
} = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { freePort, startRedis } = require('../support/redis.js')

const LIMITS = { connectTimeout: 800, commandTimeout: 500 }
/** A reply timeout followed by a connect timeout. */
const LONGEST = LIMITS.connectTimeout + LIMITS.commandTimeout

/**
 * Each fault gets a server and a proxy in front of it, breaks something, and returns a function
 * that repairs it. `used` means that the manager has connected before the fault.
 */
const FAULTS = [
  {
    name: 'a server that is down from the start',
    code: 'ERR_LOCK_UNREACHABLE',
    cause: 'ECONNREFUSED',
    inject({ proxy }) {
      proxy.refuse()
      proxy.hangUp()
      return () => proxy.accept()
    },
  },
  {
    name: 'a server that went down between two calls',
    used: true,
    code: 'ERR_LOCK_UNREACHABLE',
    cause: 'ECONNREFUSED',
    async inject({ proxy, locks }) {
      proxy.refuse()
      proxy.hangUp()
      // A request that is sent before the close is noticed has an unknown outcome.
      const isDisconnected = () =>
        locks.getAcquiredLock('before').catch(({ cause }) => cause?.code === 'ECONNREFUSED')
      await eventually(isDisconnected, 'the closed connection is noticed')
      return () => proxy.accept()
    },
  },
  {
    name: 'a server that closes every connection',
    code: 'ERR_LOCK_UNREACHABLE',
    cause: 'ECONNRESET',
    inject({ proxy }) {
      proxy.mode = 'hang up'
      return () => (proxy.mode = 'pass')
    },
  },
  {
    name: 'a server that accepts connections but never replies',
    dropsBytes: true,
    code: 'ERR_LOCK_UNREACHABLE',
    cause: 'ETIMEDOUT',
    inject({ proxy }) {
      proxy.mode = 'blackhole'
      return () => (proxy.mode = 'pass')
    },
  },
  {
    name: 'a server that hangs from the start',
    code: 'ERR_LOCK_UNREACHABLE',
    cause: 'ETIMEDOUT',
    async inject({ redis }) {
      await redis.pause()
      return () => redis.resume()
    },
  },
  {
    name: 'a server that hangs during a call',
    used: true,
    code: 'ERR_LOCK_UNKNOWN',
    cause: 'ETIMEDOUT',
    async inject({ redis }) {
      await redis.pause()
      return () => redis.resume()
    },
  },
  {
    name: 'a server whose replies are lost',
    dropsBytes: true,
    used: true,
    code: 'ERR_LOCK_UNKNOWN',
    cause: 'ETIMEDOUT',
    inject({ proxy }) {
      proxy.mode = 'swallow replies'
      return () => (proxy.mode = 'pass')
    },
  },
  {
    name: 'a server that vanished silently and refuses new connections',
    used: true,
    code: 'ERR_LOCK_UNKNOWN',
    cause: 'ETIMEDOUT',
    inject({ proxy }) {
      proxy.halfOpen()
      proxy.refuse()
      return () => proxy.accept()
    },
  },
]

async function setUp(t, fault) {
  const redis = await startRedis(t)
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url, { ...LIMITS, retryDelay: 20 })
  // Retries, because the timeouts are too short for a stalled machine.
  const isConnected = () =>
    locks.getAcquiredLock('before').then(
      () => true,
      () => false,
    )
  if (fault.used) await eventually(isConnected, 'it is connected')
  const repair = await fault.inject({ redis, proxy, locks })
  return { redis, proxy, locks, repair }
}

for (const fault of FAULTS) {
  const { code, cause } = fault

  describe(fault.name, { concurrency: true }, () => {
    test(`${fault.name}: each call fails by its deadline with the cause`, async (t) => {
      const { locks, repair } = await setUp(t, fault)

      const failures = CALLS.map(({ start }) => failure(start(locks), LONGEST))
      const errors = await Promise.all(failures)

      for (const [at, { resource }] of CALLS.entries()) {
        assertLockError(errors[at], { code, cause, resource })
      }
      await repair()
    })

    test(`${fault.name}: \`timeout\` ends an acquire on time`, async (t) => {
      const { redis, proxy, repair } = await setUp(t, fault)
      const manager = distLock(proxy.url)

      const error = await failure(manager.acquire('a', { timeout: 200 }), 200)

      assertLockError(error, { code: error.code, cause: error.cause.code, resource: 'a' })
      assert.match(error.code, /^ERR_LOCK_(UNREACHABLE|UNKNOWN)$/)
      await repair()
      await redis.command('PING')
    })

    test(`${fault.name}: maxRetries × retryDelay end an acquire on time`, async (t) => {
      const { proxy, repair } = await setUp(t, fault)
      const manager = distLock(proxy.url, { maxRetries: 4, retryDelay: 50 })

      // A reply that may be in flight gets one more second.
      const error = await failure(manager.acquire('a'), 200 + 1000)

      assert.match(error.code, /^ERR_LOCK_(UNREACHABLE|UNKNOWN)$/)
      await repair()
    })

    test(`${fault.name}: calls recover automatically after the fault`, async (t) => {
      const { locks, repair } = await setUp(t, fault)
      await failure(locks.acquire('a'), LONGEST)

      await repair()

      const lock = await eventually(() => locks.acquire('b').catch(() => undefined), 'acquired')
      assert.equal((await locks.getAcquiredLock('b')).id, lock.id)
      assert.equal(await lock.extend(60000), true)
      assert.equal(await lock.release(), true)
    })

    // Dropped bytes are never delivered, so a pending connection attempt would have to time out
    // first.
    if (fault.dropsBytes) return

    test(`${fault.name}: a waiting call succeeds after the fault`, async (t) => {
      const { redis, proxy, repair } = await setUp(t, fault)
      const manager = distLock(proxy.url, { commandTimeout: 500, connectTimeout: 30000 })
      const acquired = manager.acquire('a')
      const read = manager.getAcquiredLock('nobody')
      // Once a later call has failed, both earlier calls have hit the fault too.
      await failure(manager.acquire('c', { timeout: 600 }), 600)

      await repair()

      const { id } = await acquired
      assert.equal(await redis.command('HGET', 'lock:a', 'id'), id)
      assert.equal(await read, null)
    })
  })
}

test('an unresolvable host is unreachable, and the cause names it', async () => {
  // The label exceeds the DNS limit, so no DNS query is sent.
  const host = `${'a'.repeat(64)}.invalid`
  const locks = distLock(`redis://${host}`, LIMITS)

  const errors = await Promise.all(CALLS.map(({ start }) => failure(start(locks), LONGEST)))

  const cause = new RegExp(`${host}.*(lookup|resolve|address|ENOTFOUND)`)
  for (const [at, { resource }] of CALLS.entries()) {
    assertLockError(errors[at], { code: 'ERR_LOCK_UNREACHABLE', cause, resource })
  }
})

test('a missing unix socket is unreachable, with the code ENOENT', async () => {
  const locks = distLock({ path: '/nonexistent/redis.sock' }, LIMITS)

  const error = await failure(locks.acquire('a'), LONGEST)

  assertLockError(error, { code: 'ERR_LOCK_UNREACHABLE', cause: 'ENOENT', resource: 'a' })
})

test('a server killed during a call leaves the outcome unknown, and later calls use its replacement', async (t) => {
  const redis = await startRedis(t)
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url, { ...LIMITS, commandTimeout: 5000 })
  await locks.getAcquiredLock('before')
  await redis.pause()
  const failures = CALLS.map(({ start }) => failure(start(locks), LIMITS.connectTimeout))
  await once(proxy, 'request')

  await redis.stop()
  const errors = await Promise.all(failures)
  await redis.start()

  for (const [at, { resource }] of CALLS.entries()) {
    assertLockError(errors[at], { code: 'ERR_LOCK_UNKNOWN', cause: 'ECONNRESET', resource })
  }
  const lock = await locks.acquire('b')
  assert.equal(await redis.command('HGET', 'lock:b', 'id'), lock.id)
})

test('connectTimeout limits the total time without a connection, even if connecting hangs', async (t) => {
  const proxy = await startProxy(t, await startRedis(t))
  proxy.mode = 'blackhole'
  // Long enough that twice the timeout exceeds the limit plus TIMING_SLACK.
  const connectTimeout = TIMING_SLACK + 100
  const locks = distLock(proxy.url, { connectTimeout })

  const error = await failure(locks.acquire('a'), connectTimeout)

  assert.equal(error.code, 'ERR_LOCK_UNREACHABLE')
})

test('one hung connection attempt does not use up connectTimeout', async (t) => {
  const proxy = await startProxy(t, await startRedis(t))
  proxy.mode = 'blackhole'
  const acquired = distLock(proxy.url, { connectTimeout: 8000 }).acquire('a')
  await once(proxy, 'request')

  proxy.mode = 'pass'

  const lock = await acquired
  assert.ok(lock.acquireDelay < 5000, `it took ${lock.acquireDelay} ms`)
})

test('many callers of one resource fail together, not one after the other', async () => {
  const connectTimeout = 300
  const locks = distLock(`redis://127.0.0.1:${await freePort()}`, { connectTimeout })

  const calls = Array.from({ length: 30 }, () => failure(locks.acquire('a'), connectTimeout))

  for (const { code } of await Promise.all(calls)) assert.equal(code, 'ERR_LOCK_UNREACHABLE')
})

test('thousands of callers that cannot connect fail together, not in batches', async (t) => {
  const proxy = await startProxy(t, await startRedis(t))
  proxy.mode = 'blackhole'
  const connectTimeout = 2500
  const locks = distLock(proxy.url, { connectTimeout })
  const codes = []

  const calls = Array.from({ length: 2100 }, (_, at) =>
    locks.getAcquiredLock(`a${at}`).catch(({ code }) => codes.push(code)),
  )

  // A call on another connection serves as the clock, because it shares the delays of a busy
  // machine. If the calls failed in batches, the third batch would outlast it.
  await Promise.race(calls)
  const other = distLock(proxy.url, { connectTimeout: connectTimeout + 1 })
  await assert.rejects(other.getAcquiredLock('a'), { code: 'ERR_LOCK_UNREACHABLE' })
  await nextTurn()
  assert.deepEqual(codes, Array(calls.length).fill('ERR_LOCK_UNREACHABLE'))
})

test('replies that arrive while the process is stopped do not time out', async (t) => {
  const redis = await startRedis(t)
  const proxy = await startProxy(t, redis)
  const limit = 1000
  const child = runChild(
    t,
    { url: proxy.url, limit },
    async ({ distLock, send, waitFor, url, limit }) => {
      const locks = distLock(url, { connectTimeout: limit, commandTimeout: limit })
      // Enough calls to form a batch.
      const acquireAll = (name) => {
        const names = Array.from({ length: 40 }, (_, number) => `${name}:${number}`)
        return Promise.all(names.map((name) => locks.acquire(name, { maxRetries: 0 })))
      }
      await Promise.all((await acquireAll('before')).map((lock) => lock.release()))
      send('ready')
      await waitFor('go')
      send('all', (await acquireAll('then')).every(Boolean))
    },
  )
  await child.waitFor('ready')
  let arrive
  proxy.delay.reply = new Promise((resolve) => (arrive = resolve))
  child.send('go')
  // The calls are sent in several commands.
  for await (const [chunk] of on(proxy, 'request')) if (chunk.includes('lock:then:39')) break

  await child.kill('SIGSTOP')
  arrive()
  await sleep(2 * limit)
  await child.kill('SIGCONT')

  assert.deepEqual(await child.waitFor('all'), ['all', true])
})
