'use strict'

// Guarantee 6 of docs/guarantees.md: `lock.signal` fires when a lock is lost, and only then.

const assert = require('node:assert/strict')
const { AsyncLocalStorage } = require('node:async_hooks')
const { once } = require('node:events')
const { before, beforeEach, test } = require('node:test')
const distLock = require('../..')
const { runChild } = require('../support/child.js')
const {
  EXPIRED_MESSAGE,
  REVOKED_MESSAGE,
  TIMING_SLACK,
  assertLost,
  fromCallback,
  eventually,
} = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

let locks
const redis = sharedRedis()
before(async () => {
  await redis.started
  locks = distLock(redis.url)
})
beforeEach(() => redis.command('FLUSHALL'))

const aborted = (signal) => (signal.aborted ? undefined : once(signal, 'abort'))

test('lock.signal always returns the same signal', async () => {
  const lock = await locks.acquire('a')

  assert.ok(lock.signal instanceof AbortSignal)
  assert.equal(lock.signal, lock.signal)
  assert.equal(lock.signal.aborted, false)
})

test('a signal fires when the lease expires', async () => {
  const ttl = 300
  const started = performance.now()
  const lock = await locks.acquire('a', { ttl })

  await aborted(lock.signal)

  const took = performance.now() - started
  assertLost(lock.signal.reason)
  assert.match(lock.signal.reason.message, EXPIRED_MESSAGE)
  assert.ok(took > ttl * 0.9 - 5 && took < ttl + TIMING_SLACK, `${took} ms`)
})

test('a signal first read during a release fires at expiry if Redis rejects the release', async (t) => {
  const server = await startRedis(t)
  const proxy = await startProxy(t, server)
  const lock = await distLock(proxy.url).acquire('a', { ttl: 1500 })
  await server.command('ACL', 'SETUSER', 'default', 'resetkeys')
  let pass
  proxy.delay.reply = new Promise((resolve) => (pass = resolve))
  const refused = assert.rejects(lock.release(), { redisCode: 'NOPERM' })
  await once(proxy, 'reply')

  const { signal } = lock
  pass()
  await refused

  await aborted(signal)
  assertLost(signal.reason)
})

test('a signal fires when the key of a renewed lock is deleted', async () => {
  const lock = await locks.acquire('a', { ttl: 3000, autoExtend: true })
  const fired = aborted(lock.signal)

  await redis.command('DEL', 'lock:a')

  await fired
  assertLost(lock.signal.reason)
  assert.match(lock.signal.reason.message, REVOKED_MESSAGE)
  assert.equal(lock.state, 'lost')
  assert.equal(lock.remaining, 0)
})

test('a signal fires when a renewed lock gets another holder', async () => {
  const lock = await locks.acquire('a', { ttl: 3000, autoExtend: true })
  const fired = aborted(lock.signal)

  await redis.command('HSET', 'lock:a', 'id', 'another')

  await fired
  assertLost(lock.signal.reason)
  assert.equal(
    await redis.command('HGET', 'lock:a', 'id'),
    'another',
    'the renewal overwrote the new holder',
  )
})

test('a signal fires as soon as another process releases the lock by its id', async (t) => {
  const own = distLock((await startProxy(t, redis)).url)
  // Opens the Pub/Sub connection.
  await own.info()
  const release = async ({ signal }) => {
    const fired = aborted(signal)
    await (await locks.getAcquiredLock('a')).release()
    await fired
    assert.match(signal.reason.message, REVOKED_MESSAGE)
  }

  await release(await own.acquire('a', { ttl: 3000 }))
  await release(await own.acquire('a', { ttl: 3000, mode: 'shared' }))
  const lock = await own.acquire('a', { ttl: 3000 })
  const waiting = locks.acquire('a')
  await eventually(() => redis.command('EXISTS', 'dist-lock:queue:{lock:a}'), 'in the queue')
  await release(lock)

  assert.equal(await (await waiting).release(), true)
})

test('no signal fires if the server rejects a release by another process', async (t) => {
  const server = await startRedis(t)
  const [own, other] = [distLock(server.url), distLock((await startProxy(t, server)).url)]
  for (const mode of ['exclusive', 'shared']) {
    const lock = await own.acquire(mode, { ttl: 60000, mode })
    assert.equal(lock.signal.aborted, false)
    const listens = async () => (await server.command('PUBSUB', 'CHANNELS')).length === 1
    await eventually(listens, 'the Pub/Sub subscription')

    await server.command('CONFIG', 'SET', 'min-replicas-to-write', '1')
    await assert.rejects(other.releaseLock(mode, lock.id), /NOREPLICAS/)
    assert.equal(lock.signal.aborted, false)

    await server.command('CONFIG', 'SET', 'min-replicas-to-write', '0')
    await aborted(lock.signal)
  }
})

const GETTERS = {
  state: (lock) => lock.state === 'lost',
  remaining: (lock) => lock.remaining === 0,
}

for (const [getter, isLost] of Object.entries(GETTERS)) {
  test(`a holder that reads only ${getter} learns that its lock was revoked`, async (t) => {
    const lock = await distLock((await startProxy(t, redis)).url).acquire('a')
    assert.equal(isLost(lock), false)

    await locks.forceRelease('a')

    await eventually(() => isLost(lock), 'it is lost')
  })
}

test('looking up the locks of others opens no Pub/Sub connection', async (t) => {
  await locks.acquire('a')
  const proxy = await startProxy(t, redis)
  const own = distLock(proxy.url)

  assert.ok((await own.getAcquiredLock('a')).remaining > 0)

  // These round trips give a second connection time to open.
  for (let count = 0; count < 50; count++) await own.getAcquiredLock('a')
  assert.equal(proxy.connections, 1)
})

const OUTAGES = {
  'Redis has stopped': async (t) => {
    const server = await startRedis(t)
    return { url: server.url, begin: () => server.pause(), end: () => server.resume() }
  },
  'the network drops all traffic': async (t) => {
    const proxy = await startProxy(t, redis)
    return { url: proxy.url, begin: () => (proxy.mode = 'blackhole'), end: () => {} }
  },
  'connections are refused': async (t) => {
    const proxy = await startProxy(t, redis)
    const begin = () => {
      proxy.refuse()
      proxy.hangUp()
    }
    return { url: proxy.url, begin, end: () => proxy.accept() }
  },
}

for (const [what, setUp] of Object.entries(OUTAGES)) {
  for (const autoExtend of [false, true]) {
    const which = autoExtend ? 'a renewed lock' : 'a lock'

    test(`the signal of ${which} fires at the end of its lease while ${what}`, async (t) => {
      const ttl = 1200
      const { url, begin, end } = await setUp(t)
      const lock = await distLock(url).acquire('a', { ttl, autoExtend })
      const fired = aborted(lock.signal)
      await begin()
      const left = lock.remaining
      const started = performance.now()

      await fired

      const took = performance.now() - started
      assertLost(lock.signal.reason)
      // It may have been renewed once more as the outage began.
      assert.ok(took > left / 2 && took < ttl + TIMING_SLACK, `${took} ms, ${left} remained`)
      assert.equal(lock.state, 'lost')
      await end()
    })
  }
}

test('a failed renewal makes a lock suspect, and a successful one makes it held again', async (t) => {
  const proxy = await startProxy(t, redis)
  const options = { commandTimeout: 1000, connectTimeout: 2000 }
  const lock = await distLock(proxy.url, options).acquire('a', { ttl: 6000, autoExtend: true })

  proxy.mode = 'hang up'
  proxy.hangUp()
  await eventually(() => lock.state === 'suspect', 'suspect')
  assert.ok(lock.remaining > 0)
  assert.equal(lock.signal.aborted, false)
  proxy.mode = 'pass'
  await eventually(() => lock.state === 'held', 'held again')

  assert.ok(lock.remaining > 3000, `${lock.remaining}`)
  assert.equal(await lock.release(), true)
})

test('a signal listener runs in the AsyncLocalStorage context that first read the signal', async () => {
  const user = new AsyncLocalStorage()
  const lose = (name) =>
    user.run(name, async () => {
      const lock = await locks.acquire(name)
      const notified = new Promise((resolve) => {
        lock.signal.addEventListener('abort', () => resolve(user.getStore()))
      })
      await locks.forceRelease(name)
      return notified
    })
  const loseInRequest = (name) =>
    user.run(name, async () => {
      let notified
      const lost = locks.request(name, async (lock) => {
        notified = new Promise((resolve) => {
          lock.signal.addEventListener('abort', () => resolve(user.getStore()))
        })
        await locks.forceRelease(name)
        return notified
      })
      await assert.rejects(lost, { name: 'AbortError' })
      return notified
    })

  const contexts = await Promise.all([lose('a'), loseInRequest('b'), loseInRequest('c')])

  assert.deepEqual(contexts, ['a', 'b', 'c'])
})

test('the signal of a released lock does not fire', async () => {
  const lock = await locks.acquire('a', { ttl: 1500 })
  const renewed = await locks.acquire('b', { ttl: 1500, autoExtend: true })
  const releasedLocks = []
  for (const name of ['d', 'e', 'f']) releasedLocks.push(await locks.acquire(name, { ttl: 1500 }))
  const signals = [lock, renewed, ...releasedLocks].map(({ signal }) => signal)
  await Promise.all([
    ...[lock.release(), renewed.release()],
    ...[
      fromCallback((done) => releasedLocks[0].release(done)),
      fromCallback((done) => releasedLocks[1].extend(-1, done)),
    ],
    locks.releaseLock('f', releasedLocks[2].id),
  ])
  const seenLate = await locks.acquire('g', { ttl: 1500 })
  await locks.releaseLock('g', seenLate.id)
  signals.push(seenLate.signal)
  releasedLocks.push(seenLate)

  // This lease expires after those of the released locks would have.
  const later = await locks.acquire('c', { ttl: 2100 })
  await aborted(later.signal)

  for (const { aborted } of signals) assert.equal(aborted, false)
  for (const one of [lock, ...releasedLocks]) {
    assert.equal(one.signal.aborted, false)
    assert.equal(one.state, 'released')
  }
})

test('a shortened lock keeps its final state after expired records are pruned', async () => {
  const lost = await locks.acquire('a', { ttl: 1000 })
  const released = await locks.acquire('b', { ttl: 5000 })
  await locks.extendLock('a', lost.id, 20)
  await released.extend(1200)
  await locks.releaseLock('b', released.id)

  const later = await locks.acquire('c', { ttl: 2100 })
  await aborted(later.signal)
  // Many acquires prune expired records. On a busy machine, some of these expire on arrival.
  const many = Array.from({ length: 100 }, (_, number) => locks.acquire(`${number}`, { ttl: 20 }))
  await Promise.allSettled(many)

  assert.deepEqual([lost.state, released.state], ['lost', 'released'])
  assert.deepEqual([lost.signal.aborted, released.signal.aborted], [true, false])
})

test('a listener that throws causes an uncaughtException, and other signals still fire', async (t) => {
  const child = runChild(t, { url: redis.url }, async ({ distLock, send, until, url }) => {
    const caught = []
    process.on('uncaughtException', (error) => caught.push(error.message))
    const locks = distLock(url)
    const held = await Promise.all(
      ['a', 'b', 'c'].map((name) => locks.acquire(name, { ttl: 2000, autoExtend: name === 'b' })),
    )
    for (const lock of held) {
      lock.signal.addEventListener('abort', () => {
        throw new Error(lock.resource)
      })
    }
    await locks.releaseLock('b', held[1].id)
    await until(() => caught.length === 2)
    send('caught', caught.sort())
    send('goes on', await (await locks.acquire('d')).release())
  })

  const { code, messages, errors } = await child
  const expected = [
    ['caught', ['a', 'c']],
    ['goes on', true],
  ]
  assert.deepEqual([code, messages, errors], [0, expected, ''])
})

test('a signal does not wait for the results of thousands of other calls', async () => {
  const locks = distLock('memory:backlog')
  const { signal } = await locks.acquire('a', { ttl: 1000 })
  let completed = 0
  const calls = Array.from({ length: 2000 }, (_, at) =>
    locks.getAcquiredLock(`${at}`).then(() => (completed += 1)),
  )
  const aborted = once(signal, 'abort').then(() => completed)
  await new Promise(process.nextTick)

  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2000)

  assert.ok((await aborted) < 1000, `after ${await aborted} results`)
  await Promise.all(calls)
})
