'use strict'

// Semaphores and shared locks through `acquire`, and `forceRelease`.
//
// Known limits that do not affect safety:
// - Behind 64 or more exclusive waiters, a call with other `permits` may wait for its own turn instead of
//   being refused.

const assert = require('node:assert/strict')
const { before, beforeEach, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const { runChild } = require('../support/child.js')
const { TIMING_SLACK, assertLockError, fromCallback, eventually } = require('../support/outcome.js')
const { sharedRedis, startRedis } = require('../support/redis.js')
const { queued } = require('../support/queue.js')

const users = { classic: 'on >secret ~lock:* &* +@all' }

let locks
let others
const redis = sharedRedis({ users })
before(async () => {
  await redis.started
  locks = distLock(redis.url)
  // A separate connection, like another process.
  others = distLock(redis.url, { connectTimeout: 9999 })
})
beforeEach(() => redis.command('FLUSHALL'))

const noWait = { timeout: 0 }
const release = (held) => Promise.all(held.map((lock) => lock.release()))

test('a shared lock can be extended, read and released on an out-of-memory server, and read on a replica', async (t) => {
  const server = await startRedis(t, { args: ['--repl-diskless-sync-delay', '0'] })
  const replica = await startRedis(t, { replicaOf: server })
  const manager = distLock(server.url)
  const lock = await manager.acquire('a', { mode: 'shared', ttl: 1500 })
  assert.equal(await lock.extend(60000), true)
  // After the original ttl, every read scans the holders for expired leases.
  await sleep(1500)
  const isReplicated = () => replica.command('EXISTS', 'lock:a')
  await eventually(isReplicated, 'it is replicated')
  await server.command('CONFIG', 'SET', 'maxmemory', '1')

  assert.equal((await distLock(replica.url).getAcquiredLock('a')).id, lock.id)
  assert.equal((await manager.getAcquiredLock('a')).id, lock.id)
  assert.equal((await manager.query()).held.length, 1)
  assert.deepEqual([await lock.extend(60000), await lock.extend(30000)], [true, true])
  assert.equal(await lock.release(), true)
})

test('the owner of a permit is preserved, whatever characters it contains', async () => {
  const owner = 'job\0 7 of\n9'

  const share = await locks.acquire('a', { permits: 2, owner })
  assert.equal((await others.getAcquiredLock('a')).owner, owner)
  assert.equal(await share.extend(20000), true)

  assert.equal((await others.getAcquiredLock('a')).owner, owner)
  assert.equal(await share.release(), true)
})

test('waiters get permits in FIFO order across connections', async () => {
  const held = await locks.acquire('a', { permits: 1 })
  const order = []
  const waiters = []
  for (const [number, manager] of [locks, others, others, locks].entries()) {
    waiters.push(
      manager.acquire('a', { permits: 1 }).then((lock) => {
        order.push(number)
        return lock.release()
      }),
    )
    await queued(redis, number + 1)
  }

  await held.release()
  await Promise.all(waiters)

  assert.deepEqual(order, [0, 1, 2, 3])
})

test('two hundred waiters on two connections all get one of ten permits', async () => {
  let holding = 0
  let most = 0
  const one = async (_, number) => {
    const lock = await (number % 2 ? locks : others).acquire('a', { permits: 10 })
    most = Math.max(most, ++holding)
    await new Promise(setImmediate)
    holding -= 1
    assert.equal(await lock.release(), true)
  }

  await Promise.all(Array.from({ length: 200 }, one))

  assert.ok(most <= 10, `${most} at once`)
  assert.equal(await redis.command('EXISTS', 'lock:a'), 0)
})

test('all readers queued behind a writer get the lock when it is released', async () => {
  const writer = await locks.acquire('a')
  const readers = Array.from({ length: 150 }, (_, number) =>
    (number % 2 ? locks : others).acquire('a', { mode: 'shared' }),
  )
  await queued(redis, 150)
  await writer.release()

  const held = await Promise.all(readers)

  const { held: snapshot } = await locks.query()
  assert.equal(snapshot.length, 150)
  assert.ok(snapshot.every(({ mode }) => mode === 'shared'))
  await release(held)
})

test('a mismatched number of permits is an error that states the current number', async () => {
  const cases = [
    [{ permits: 3 }, { permits: 4 }],
    [{ permits: 3 }, { mode: 'shared' }],
    [{ mode: 'shared' }, { permits: 3 }],
  ]
  for (const [number, [first, second]] of cases.entries()) {
    const resource = `r${number}`
    const lock = await locks.acquire(resource, first)

    const error = await others.acquire(resource, second).catch((error) => error)

    assert.equal(error.code, 'ERR_LOCK_PERMITS')
    assert.equal(error.resource, resource)
    if (first.permits) assert.match(error.message, /3/)
    assert.equal((await locks.getAcquiredLock(resource)).id, lock.id)
  }
})

test('an invalid `permits` or `mode` is an error that names the option', async () => {
  const cases = [
    [{ permits: 0 }, RangeError, /`permits`.*\b1\b.*4294967295.*\b0\b/],
    [{ permits: 2 ** 32 }, RangeError, /\b1\b.*4294967295.*4294967296/],
    [{ permits: 1.5 }, TypeError, /`permits`.*integer.*1\.5/],
    [{ permits: 'two' }, TypeError, /`permits`.*integer/],
    [{ permits: NaN }, TypeError, /`permits`.*integer.*NaN/],
    [{ mode: 'read' }, TypeError, /`mode`.*'exclusive'.*'shared'/],
    [{ mode: 'shared', permits: 3 }, TypeError, /`permits`.*`mode`|`mode`.*`permits`/],
  ]
  for (const [options, Kind, message] of cases) {
    const thrown = await locks.acquire('a', options).catch((error) => error)
    const given = await fromCallback((callback) => locks.acquire('a', options, callback)).catch(
      (error) => error,
    )

    for (const error of [thrown, given]) {
      assert.ok(error instanceof Kind, `${JSON.stringify(options)}: ${error}`)
      assert.match(error.message, message)
    }
  }
  assert.equal(await redis.command('EXISTS', 'lock:a'), 0)
})

test('getAcquiredLock returns the oldest holder of a semaphore, with its token and remaining time', async () => {
  const first = await locks.acquire('a', { permits: 2, owner: 'ann', ttl: 60_000 })
  const second = await others.acquire('a', { permits: 2, owner: 'bob', ttl: 30_000 })

  const details = await others.getAcquiredLock('a')
  assert.equal(details.id, first.id)
  assert.equal(details.owner, 'ann')
  assert.equal(details.fencingToken, first.fencingToken)
  assert.ok(details.remaining > 30_000 && details.remaining <= 60_000, `${details.remaining}`)

  await first.release()
  const next = await locks.getAcquiredLock('a')
  assert.equal(next.id, second.id)
  assert.equal(next.fencingToken, second.fencingToken)
  await next.release()
  assert.equal(await locks.getAcquiredLock('a'), null)
})

test('each shared holder is extended, renewed and expired independently', async () => {
  const short = await locks.acquire('a', { mode: 'shared', ttl: 1500 })
  const renewed = await others.acquire('a', { mode: 'shared', ttl: 1500, autoExtend: true })
  assert.equal(await short.extend(1800), true)

  const holders = async () => (await locks.query()).held.length
  await eventually(async () => (await holders()) === 1, 'the unrenewed lease expires')
  assert.equal(short.remaining, 0)
  assert.equal(await short.extend(500), false, 'an expired lease was revived')

  assert.equal(renewed.state, 'held')
  assert.equal((await locks.getAcquiredLock('a')).id, renewed.id)
  assert.equal(await renewed.release(), true)
})

test('the permit of a killed process goes to a waiter when it expires', async (t) => {
  const child = runChild(t, { url: redis.url }, async ({ distLock, send, url }) => {
    await distLock(url).acquire('a', { permits: 2, ttl: 3000 })
    send('holds')
    setInterval(() => {}, 1000)
  })
  await child.waitFor('holds')
  const living = await locks.acquire('a', { permits: 2 })
  const next = locks.acquire('a', { permits: 2 })
  await queued(redis, 1)
  await child.kill('SIGKILL')

  const lock = await next

  // The ttl plus one heartbeat.
  assert.ok(lock.acquireDelay <= 3000 + 1000 + TIMING_SLACK, `${lock.acquireDelay} ms`)
  assert.equal(living.state, 'held')
})

test('forceRelease notifies all holders, including those in other processes', async (t) => {
  const child = runChild(t, { url: redis.url }, async ({ distLock, send, url }) => {
    const lock = await distLock(url).acquire('a', { permits: 2 })
    lock.signal.addEventListener('abort', () => {
      send('lost', lock.state, lock.signal.reason.code)
      process.exit()
    })
    // A round trip that gives the Pub/Sub subscription time to start.
    const watch = await distLock(url).acquire('watched', { permits: 1 })
    send('holds', lock.id, lock.fencingToken, watch.id)
    setInterval(() => {}, 1000)
  })
  const [, , token] = await child.waitFor('holds')
  const lock = await locks.acquire('a', { permits: 2 })
  const notified = new Promise((resolve) => lock.signal.addEventListener('abort', resolve))
  const channels = async () => (await redis.command('PUBSUB', 'CHANNELS')).length
  await eventually(async () => (await channels()) >= 2, 'both subscribe')

  assert.equal(await others.forceRelease('a'), true)

  assert.deepEqual(await child.waitFor('lost'), ['lost', 'lost', 'ERR_LOCK_LOST'])
  await notified
  assert.equal(lock.state, 'lost')
  assert.equal(await lock.release(), false)
  assert.equal(await others.forceRelease('a'), false)
  const next = await others.acquire('a', noWait)
  assert.ok(next.fencingToken > Math.max(token, lock.fencingToken))
})

test('forceRelease hands off to as many waiters as there are permits', async () => {
  const held = await locks.acquire('a')
  const waiters = [0, 1, 2].map(() => others.acquire('a', { permits: 2 }))
  await queued(redis, 3)

  assert.equal(await locks.forceRelease('a'), true)

  const [first, second] = await Promise.all(waiters.slice(0, 2))
  assert.ok(first.fencingToken > held.fencingToken)
  assert.equal(await locks.acquire('a', { permits: 2, ...noWait }), false)
  await first.release()
  await (await waiters[2]).release()
  await second.release()
})

test('polling mode rejects shared locks, permits and forceRelease with ERR_LOCK_UNSUPPORTED', async () => {
  const url = redis.url.replace('redis://', 'redis://classic:secret@')
  const classic = distLock(url)
  assert.equal((await classic.info()).mode, 'classic')

  for (const call of [
    () => classic.acquire('a', { permits: 2 }),
    () => classic.acquire('a', { mode: 'shared', ...noWait }),
    () => classic.forceRelease('a'),
  ]) {
    const error = await call().catch((error) => error)
    assertLockError(error, { code: 'ERR_LOCK_UNSUPPORTED', cause: /queue/, resource: 'a' })
  }
  assert.ok(await classic.acquire('a', { mode: 'exclusive', ...noWait }))
})

test('shortening one shared lease does not shorten a very long one', async () => {
  const shared = { mode: 'shared' }
  const [long, short] = [await locks.acquire('a', shared), await others.acquire('a', shared)]

  assert.deepEqual([await long.extend(1e17), await short.extend(1000)], [true, true])

  assert.ok((await redis.command('PTTL', 'lock:a')) > 1e16)
})
