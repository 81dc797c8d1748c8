'use strict'

// The code after a release runs before the thread receives a result that the release caused.
// `runtime/handoffs.test.js` tests what that order must not cost.
//
// Known limits:
// - If five callbacks of one batch throw, and an `uncaughtException` listener keeps the process alive, Node
//   can run the next drain before the promise reactions.
// - `query()` without a name does not wait for a release that is being retried.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { describe, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const { promisify } = require('node:util')
const Redis = require('ioredis-5')
const { BACKENDS, KINDS, open, startBackends } = require('../support/backends.js')
const { assertPending, block } = require('../support/holders.js')
const { managerFor } = require('../support/manager.js')
const { eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { range } = require('../support/queue.js')
const { startRedis } = require('../support/redis.js')
const { deferred, hold } = require('../support/web-locks.js')

const LIMIT = { timeout: 60_000 }
const DISPOSE = Symbol.asyncDispose ?? Symbol.for('nodejs.asyncDispose')

startBackends()

/** Each acquires the lock 'a', and resolves with a function that releases it. */
const RELEASES = {
  'a callback': acquiring((lock) => promisify(lock.release)()),
  release: acquiring((lock) => lock.release()),
  releaseLock: acquiring((lock, locks) => locks.releaseLock('a', lock.id)),
  forceRelease: acquiring((_, locks) => locks.forceRelease('a')),
  disposal: acquiring((lock) => lock[DISPOSE]()),
  'a negative TTL': acquiring((lock) => lock.extend(-1)),
  async request(locks, options) {
    const { open: end, done } = await hold(locks, 'a', options)
    return () => {
      end()
      return done
    }
  },
}

function acquiring(release) {
  return async (locks, options) => {
    const lock = await locks.acquire('a', options)
    return () => release(lock, locks)
  }
}

/** Notes the end of a release as late as the rule allows: in a tick after a long promise chain. */
async function noteRelease(events, released) {
  await released.catch(() => {})
  for (let depth = 0; depth < 50; depth++) await undefined
  process.nextTick(() => events.push('released'))
}

/** Calls a method, and notes its result as early as possible: in the callback. */
function noteResult(events, method, ...args) {
  return new Promise((resolve, reject) => {
    method(...args, (error, result) => {
      events.push(result?.release ? 'granted' : result)
      if (error) reject(error)
      else resolve(result)
    })
  })
}

/** Lets the results of the current calls pile up, so that they could share a batch. */
const pileUp = () => setImmediate(block, 5)

for (const backend of BACKENDS) {
  describe(backend.name, () => {
    const kinds = KINDS.filter(({ needsScripts }) => !needsScripts || !backend.isExclusiveOnly)

    for (const [how, acquire] of Object.entries(RELEASES)) {
      if (how === 'forceRelease' && backend.isExclusiveOnly) continue

      test(`the next holder starts after the code that follows ${how}`, LIMIT, async (t) => {
        for (const { kind, names, options } of kinds) {
          const { locks, keyPrefix } = open(t, backend, { reentrant: how === 'request' })
          const sibling = open(t, backend, { keyPrefix }).locks
          const events = []
          const release = await acquire(locks, options.permits === 1 ? options : {})
          const next = noteResult(events, sibling.acquire, names, options)
          await assertPending(next, locks)

          pileUp()
          await Promise.all([noteRelease(events, release()), next])

          assert.deepEqual(events, ['released', 'granted'], kind)
        }
      })
    }

    const LATER_CALLS = {
      acquire: [({ acquire }) => [acquire, 'a'], 'granted'],
      extend: [(_, lock) => [lock.extend, 60_000], false],
      extendLock: [({ extendLock }, { id }) => [extendLock, 'a', id, 60_000], false],
      release: [(_, lock) => [lock.release], false],
      getAcquiredLock: [({ getAcquiredLock }) => [getAcquiredLock, 'a'], null],
    }
    for (const [method, [callOf, result]] of Object.entries(LATER_CALLS)) {
      test(`the result of ${method} during a release follows that release`, LIMIT, async (t) => {
        const [{ locks }, events] = [open(t, backend), []]
        const lock = await locks.acquire('a')

        pileUp()
        noteRelease(events, lock.release())
        await noteResult(events, ...callOf(locks, lock))

        assert.deepEqual(events, ['released', result])
        assert.notEqual((await locks.getAcquiredLock('a'))?.id, lock.id)
      })
    }
  })
}

test('a handoff keeps its order at any position in a batch', LIMIT, async (t) => {
  for (const reads of [125, 126, 127, 128, 255]) {
    const [{ locks }, events] = [open(t, BACKENDS[0]), []]
    const lock = await locks.acquire('a')

    pileUp()
    for (const at of range(reads)) locks.getAcquiredLock(`other ${at}`)
    noteRelease(events, lock.release())
    await noteResult(events, locks.acquire, 'a')

    assert.deepEqual(events, ['released', 'granted'], `after ${reads} reads`)
  }
})

test('the results of calls for one lock arrive in call order', LIMIT, async (t) => {
  const [{ locks }, events] = [open(t, BACKENDS[1]), []]
  const lock = await locks.acquire('a')

  await Promise.all([
    noteResult(events, lock.release),
    noteResult(events, lock.extend, 60_000),
    noteResult(events, locks.acquire, 'a'),
    noteResult(events, lock.release),
  ])

  assert.deepEqual(events, [true, false, 'granted', false])
})

test('a second release within minHold follows the first', LIMIT, async (t) => {
  const [{ locks }, events] = [open(t, BACKENDS[1]), []]
  const lock = await locks.acquire('a', { minHold: 60_000 })

  noteRelease(events, lock.release())
  await noteResult(events, lock.release)

  assert.deepEqual(events, ['released', false])
})

describe('while a release has no reply', () => {
  async function setUp(t, options) {
    const redis = await startRedis(t)
    const proxy = await startProxy(t, redis)
    const client = new Redis(proxy.url)
    t.after(() => client.disconnect())
    await client.ping()
    const locks = managerFor(t, client, { commandTimeout: 60_000, ...options })
    return { redis, proxy, client, locks, events: [] }
  }

  /** Releases and extends a lock. Resolves once Redis has executed the release, whose reply is lost. */
  async function releaseAndExtend({ redis, proxy, locks, events }) {
    const lock = await locks.acquire('a')
    proxy.mode = 'swallow replies'
    const released = lock.release()
    noteRelease(events, released)
    const extended = noteResult(events, lock.extend, 60_000)
    await eventually(async () => (await redis.command('EXISTS', 'lock:a')) === 0, 'the release')
    return { released, extended }
  }

  test('an extension waits until the release has failed', LIMIT, async (t) => {
    const world = await setUp(t)
    const { released, extended } = await releaseAndExtend(world)

    world.proxy.hangUp()
    world.proxy.mode = 'pass'
    await extended

    assert.deepEqual(world.events, ['released', false])
    await assert.rejects(released, { code: 'ERR_LOCK_UNKNOWN' })
    assert.equal(await world.redis.command('EXISTS', 'lock:a'), 0)
  })

  test('closing the client ends both the release and an extension', LIMIT, async (t) => {
    const world = await setUp(t)
    const calls = Object.values(await releaseAndExtend(world))

    world.client.disconnect()

    await Promise.all(calls.map((call) => assert.rejects(call, { code: 'ERR_LOCK_CLOSED' })))
  })

  test('an extension ends when the cleanup of its lost lock is cancelled', LIMIT, async (t) => {
    const { proxy, locks } = await setUp(t, { connectTimeout: 600_000 })
    const { lock, open: end, done } = await hold(locks, 'a')
    await Promise.all([locks.forceRelease('a'), assert.rejects(done)])
    proxy.mode = 'blackhole'

    end()
    await once(proxy, 'request')

    assert.equal(await lock.extend(60_000), false)
  })

  test('the end of minHold does not let an extension revive the lock', LIMIT, async (t) => {
    const { proxy, locks } = await setUp(t)
    const lock = await locks.acquire('a', { minHold: 1000 })
    const { lock: scoped, open: end, done } = await hold(locks, 'b', { minHold: 1000 })
    proxy.delay.request = sleep(1100)

    end()
    await Promise.all([lock.release(), done])

    assert.equal(await lock.extend(60_000), false)
    assert.equal(await locks.extendLock('a', lock.id, 60_000), false)
    assert.equal(await scoped.extend(60_000), false)
  })

  test('an earlier extension that is refused on its retry follows the release', async (t) => {
    const { proxy, locks, events } = await setUp(t)
    const lock = await locks.acquire('a')
    proxy.mode = 'blackhole'
    const extended = noteResult(events, lock.extend, 60_000)
    noteRelease(events, lock.release())
    await once(proxy, 'request')

    proxy.hangUp()
    proxy.mode = 'pass'
    proxy.delay.reply = 50
    await extended

    assert.deepEqual(events, ['released', false])
  })

  test('the loss of another share, and the same name on another server, do not wait', async (t) => {
    const { proxy, locks } = await setUp(t)
    const elsewhere = managerFor(t, 'memory:elsewhere')
    const share = await locks.acquire('a', { mode: 'shared' })
    const lost = await locks.acquire('a', { mode: 'shared', ttl: 1000 })
    await eventually(() => lost.state === 'lost', 'the expiry')
    const reply = deferred()
    proxy.delay.reply = reply.promise

    const released = share.release()
    assert.equal(await lost.extend(60_000), false)
    assert.equal((await elsewhere.acquire('a')).state, 'held')

    await assertPending(released, elsewhere)
    reply.open()
    assert.equal(await released, true)
  })
})

describe('if Redlock grants a lock before its release has a majority', () => {
  /** Of the two servers that have the lock, one replies to the release only after `reply()`. */
  async function setUp(t, options) {
    const servers = await Promise.all(range(3).map(() => startRedis(t)))
    const proxy = await startProxy(t, servers[2])
    const timeouts = { nodeTimeout: 30_000, commandTimeout: 30_000, ttl: 600_000 }
    const locks = managerFor(t, [servers[0].url, servers[1].url, proxy.url], timeouts)
    const ownerIs = async (owner) => {
      for (const server of servers) {
        const isOwner = async () => (await server.command('HGET', 'lock:a', 'owner')) === owner
        await eventually(isOwner, `the owner is ${owner}`)
      }
    }
    await locks.info()
    const lock = await locks.acquire('a', 'first')
    await ownerIs('first')
    await servers[0].command('DEL', 'lock:a')
    const [events, { promise, open: reply }] = [[], deferred()]
    proxy.delay.reply = promise
    t.after(reply)
    noteRelease(events, lock.release())
    const next = noteResult(events, locks.acquire, 'a', { owner: 'next', ...options })
    await ownerIs('next')
    return { events, next, ownerIs, reply }
  }

  test('the grant follows the release', LIMIT, async (t) => {
    const { events, next, reply } = await setUp(t)

    reply()

    assert.equal((await next).state, 'held')
    assert.deepEqual(events, ['released', 'granted'])
  })

  test('the grant arrives by its deadline', LIMIT, async (t) => {
    const { events, next } = await setUp(t, { timeout: 1500 })

    assert.equal((await next).state, 'held')
    assert.deepEqual(events, ['granted'])
  })

  test('an abort rolls the grant back', LIMIT, async (t) => {
    const controller = new AbortController()
    const { next, ownerIs } = await setUp(t, { signal: controller.signal })

    controller.abort()

    await assert.rejects(next, { name: 'AbortError' })
    await ownerIs(null)
  })
})
