'use strict'

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const engine = require('../../lib/binding/engine.js')
const { clientKinds } = require('../support/clients.js')
const { eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const redis = sharedRedis()

async function connections() {
  return (await redis.command('CLIENT', 'LIST'))
    .split('\n')
    .filter((line) => / name=dist-lock:/.test(line))
}

test('closing the client rejects its waiters, even if a release was sent just before', async (t) => {
  const kind = clientKinds.find(({ name }) => name === 'ioredis-5')
  for (const startWaiting of [
    (locks) => locks.acquire('waits'),
    (locks) => locks.request('waits', () => assert.fail('nobody could release it')),
  ]) {
    const client = kind.open(t, { port: redis.port })
    const locks = distLock(client)
    const lock = await locks.acquire('waits')
    const waiting = startWaiting(locks)
    await eventually(
      () => redis.command('EXISTS', 'dist-lock:queue:{lock:waits}'),
      'the waiter is queued',
    )

    const released = lock.release()
    kind.closers.quit(client)

    await assert.rejects(waiting, { code: 'ERR_LOCK_CLOSED' })
    assert.equal(await released, true)
    await eventually(async () => !(await redis.command('EXISTS', 'lock:waits')), 'the lock is free')
  }
})

test('a client counts as open if it was closed during a reconnect and reopened before distLock()', async (t) => {
  const proxy = await startProxy(t, redis)
  const kind = clientKinds.find(({ name }) => name === 'ioredis-5')
  const client = kind.open(t, { host: proxy.host, port: proxy.port })
  await kind.ready(client)
  proxy.hangUp()
  await once(client, 'reconnecting')
  client.disconnect()
  await client.connect()

  assert.equal(await (await distLock(client).acquire('opened')).release(), true)
})

test('a client that was closed twice is open as soon as connect() is called', async (t) => {
  const kind = clientKinds.find(({ name }) => name === 'ioredis-5')
  const client = kind.open(t, { port: redis.port })
  const locks = distLock(client)
  await kind.ready(client)
  await Promise.all([client.disconnect(), once(client, 'end')])
  client.disconnect()

  const [, lock] = await Promise.all([client.connect(), locks.acquire('at once')])

  assert.equal(await lock.release(), true)
})

test('a lock is still tracked after select() while locks are granted in the new database', async (t) => {
  const client = clientKinds.find(({ name }) => name === 'ioredis-5').open(t, { port: redis.port })
  const locks = distLock(client)
  await locks.acquire('first')
  // Each call counts one more lock, as if the native thread were granting locks concurrently.
  const { leaseStats } = engine
  let granted = 0
  t.mock.method(engine, 'leaseStats', (lockers, group) => {
    const { held, lost } = leaseStats(lockers, group)
    return { held: held + granted++, lost }
  })

  await client.select(1)
  await locks.acquire('second')

  t.mock.restoreAll()
  assert.equal(locks.stats().held, 2)
  await locks.close({ release: true })
})

test("a grant is rolled back if the client is closed before the request's callback runs", async (t) => {
  const client = clientKinds.find(({ name }) => name === 'ioredis-5').open(t, { port: redis.port })
  const locks = distLock(client)
  await locks.getAcquiredLock('a round trip')

  // Both locks are granted in one batch, and the first callback runs before the second.
  const first = locks.request('first', () => client.disconnect())
  const second = locks.request('second', () => assert.fail('nobody could release it'))

  await assert.rejects(second, { code: 'ERR_LOCK_CLOSED' })
  await first
  await eventually(async () => !(await redis.command('EXISTS', 'lock:second')), 'the lock is free')
})

for (const [what, before] of Object.entries({
  'is closed': () => {},
  'switches databases and back and is closed': async (client, locks) => {
    for (const database of [1, 0]) {
      await client.select(database)
      await locks.getAcquiredLock('elsewhere')
    }
  },
})) {
  test(`a request keeps its lock until its callback ends, even if its client ${what}`, async (t) => {
    const kind = clientKinds.find(({ name }) => name === 'ioredis-5')
    const client = kind.open(t, { port: redis.port })
    const locks = distLock(client, { ttl: 1500 })

    const isHeld = await locks.request('a', async (lock) => {
      await before(client, locks)
      await client.quit()
      // Longer than the lock's TTL.
      await sleep(1700)
      return lock.remaining > 0
    })

    assert.equal(isHeld, true)
    assert.equal(await redis.command('EXISTS', 'lock:a'), 0)
    await eventually(async () => (await connections()).length === 0, 'nothing is left open')
  })
}

for (const kind of clientKinds) {
  for (const [way, close] of Object.entries(kind.closers)) {
    const skip = kind.skip
    test(`${kind.name}: ${way}() also closes the manager's connection`, { skip }, async (t) => {
      const client = kind.open(t, { port: redis.port })
      await kind.ready(client)
      const lock = await distLock(client).acquire(`${kind.name} ${way}`)
      assert.notEqual((await connections()).length, 0)

      await close(client)

      await eventually(async () => (await connections()).length === 0, 'no connection is left')
      await assert.rejects(lock.release(), { code: 'ERR_LOCK_CLOSED' })
    })
  }
}

test("renewal stops at the first rejected call, even if the client never emits 'end'", async (t) => {
  const kind = clientKinds.find(({ name }) => name === 'ioredis-5')
  const client = kind.open(t, { port: redis.port })
  const lock = await distLock(client).acquire('silent', { ttl: 1000, autoExtend: true })
  // A second manager that listens to the same client.
  distLock([client, 'memory:b', 'memory:c'])
  await client.ping()
  client.blpop('nothing', 0).catch(() => {})
  client.quit().catch(() => {})

  await assert.rejects(lock.release(), { code: 'ERR_LOCK_CLOSED' })

  await eventually(async () => (await redis.command('EXISTS', lock.key)) === 0, 'the lock expires')
})

for (const when of ['before', 'after']) {
  test(`a holder whose client was reopened detects a revocation ${when} it subscribes`, async (t) => {
    const client = new (require('ioredis-5'))(redis.port, redis.host)
    t.after(() => client.disconnect())
    const locks = distLock(client)
    const lock = await locks.acquire(when, { ttl: 60_000 })
    client.disconnect()
    await once(client, 'end')
    await assert.rejects(locks.acquire('other'), { code: 'ERR_LOCK_CLOSED' })
    await client.connect()
    if (when === 'after') {
      assert.equal(lock.state, 'held')
      const channel = `dist-lock:process:${lock.id.slice(0, 13)}`
      await eventually(async () => (await redis.command('PUBSUB', 'NUMSUB', channel))[1], 'listens')
    }

    await distLock(redis.url, { commandTimeout: 4000 }).forceRelease(when)

    await eventually(() => lock.state === 'lost', 'it is lost')
  })
}

test('closing a manager during the handshake leaves no connection open', async (t) => {
  const server = await startRedis(t)
  const proxy = await startProxy(t, server)
  const client = new (require('ioredis-5'))(proxy.port, proxy.host)
  const locks = distLock(client)
  await client.ping()
  // So many go over the connection of the other thread, and one alone does not.
  await Promise.all(Array.from({ length: 30 }, () => locks.getAcquiredLock('a')))
  let finishHandshake
  proxy.delay.reply = new Promise((resolve) => (finishHandshake = resolve))
  const call = locks.getAcquiredLock('a')
  await once(proxy, 'connection')

  client.disconnect()
  await assert.rejects(call, { code: 'ERR_LOCK_CLOSED' })
  finishHandshake()

  const isAlone = async () => !/ name=dist-lock:/.test(await server.command('CLIENT', 'LIST'))
  await eventually(isAlone, 'all are closed')
})

test("reading the state of an expired lock does not connect to the client's previous database", async (t) => {
  const client = new (require('ioredis-5'))(redis.port, redis.host, { db: 7 })
  t.after(() => client.disconnect())
  const locks = distLock(client)
  const lock = await locks.acquire('over', { ttl: 200 })
  await eventually(() => locks.stats().lost === 1, 'the lock expires')
  await client.select(8)
  await locks.getAcquiredLock('a')
  const opened = t.mock.method(require('../../lib/binding/engine.js'), 'open')

  assert.equal(lock.state, 'lost')

  assert.equal(opened.mock.callCount(), 0)
})
