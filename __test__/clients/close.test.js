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
    .filter((line) => / name=dist-lock /.test(line))
}

test('who waits when the client is closed gets no lock, not even from a release before', async (t) => {
  const kind = clientKinds.find(({ name }) => name === 'ioredis-5')
  for (const ask of [
    (locks) => locks.acquire('waits'),
    (locks) => locks.request('waits', () => assert.fail('nobody could release it')),
  ]) {
    const client = kind.open(t, { port: redis.port })
    const locks = distLock(client)
    const lock = await locks.acquire('waits')
    const waiting = ask(locks)
    await eventually(() => redis.command('EXISTS', 'dist-lock:queue:{lock:waits}'), 'it waits')

    const released = lock.release()
    client.quit()

    await assert.rejects(waiting, { code: 'ERR_LOCK_CLOSED' })
    assert.equal(await released, true)
    await eventually(async () => !(await redis.command('EXISTS', 'lock:waits')), 'it is free')
  }
})

test('a client is open that was closed while it reconnected, and opened before its first manager', async (t) => {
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

test('a lock stays in the database of its client while others are granted in the next', async (t) => {
  const client = clientKinds.find(({ name }) => name === 'ioredis-5').open(t, { port: redis.port })
  const locks = distLock(client)
  await locks.acquire('first')
  // Each count finds one more, as while the other thread is granted locks.
  const { census } = engine
  let granted = 0
  t.mock.method(engine, 'census', (lockers, group) => {
    const { held, lost } = census(lockers, group)
    return { held: held + granted++, lost }
  })

  await client.select(1)
  await locks.acquire('second')

  t.mock.restoreAll()
  assert.equal(locks.stats().held, 2)
  await locks.close({ release: true })
})

test('what is granted to a request whose client is closed before its callback is given back', async (t) => {
  const client = clientKinds.find(({ name }) => name === 'ioredis-5').open(t, { port: redis.port })
  const locks = distLock(client)
  await locks.getAcquiredLock('a round trip')

  // Both are granted in one step, and the first callback comes before the second.
  const first = locks.request('first', () => client.disconnect())
  const second = locks.request('second', () => assert.fail('nobody could release it'))

  await assert.rejects(second, { code: 'ERR_LOCK_CLOSED' })
  await first
  await eventually(async () => !(await redis.command('EXISTS', 'lock:second')), 'it is free')
})

for (const [what, before] of Object.entries({
  'is closed': () => {},
  'leaves its database for a while and is closed': async (client, locks) => {
    for (const database of [1, 0]) {
      await client.select(database)
      await locks.getAcquiredLock('elsewhere')
    }
  },
})) {
  test(`a request keeps its lock until its callback ends, though its client ${what}`, async (t) => {
    const kind = clientKinds.find(({ name }) => name === 'ioredis-5')
    const client = kind.open(t, { port: redis.port })
    const locks = distLock(client, { ttl: 1500 })

    const isHeld = await locks.request('a', async (lock) => {
      await before(client, locks)
      await client.quit()
      // Longer than its ttl.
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
    test(`${kind.name}: ${way}() closes our connection too`, { skip }, async (t) => {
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

test('renewal ends after the first call that is refused, though the client never says that it has ended', async (t) => {
  const kind = clientKinds.find(({ name }) => name === 'ioredis-5')
  const client = kind.open(t, { port: redis.port })
  const lock = await distLock(client).acquire('silent', { ttl: 1000, autoExtend: true })
  // It listens to the same client.
  distLock([client, 'memory:b', 'memory:c'])
  await client.ping()
  client.blpop('nothing', 0).catch(() => {})
  client.quit().catch(() => {})

  await assert.rejects(lock.release(), { code: 'ERR_LOCK_CLOSED' })

  await eventually(async () => (await redis.command('EXISTS', lock.key)) === 0, 'it expires')
})

for (const when of ['before', 'after']) {
  test(`a holder whose client was opened again hears that its lock is taken away ${when} it listens`, async (t) => {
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

test('a manager that is closed while it connects for a call leaves no connection', async (t) => {
  const server = await startRedis(t)
  const proxy = await startProxy(t, server)
  const client = new (require('ioredis-5'))(proxy.port, proxy.host)
  const locks = distLock(client)
  await client.ping()
  // So many go over the connection of the other thread, and one alone does not.
  await Promise.all(Array.from({ length: 30 }, () => locks.getAcquiredLock('a')))
  let greet
  proxy.delay.reply = new Promise((resolve) => (greet = resolve))
  const call = locks.getAcquiredLock('a')
  await once(proxy, 'connection')

  client.disconnect()
  await assert.rejects(call, { code: 'ERR_LOCK_CLOSED' })
  greet()

  const isAlone = async () => !/ name=dist-lock /.test(await server.command('CLIENT', 'LIST'))
  await eventually(isAlone, 'all are closed')
})

test('to look at a lock that is over opens no connection to the database that its client has left', async (t) => {
  const client = new (require('ioredis-5'))(redis.port, redis.host, { db: 7 })
  t.after(() => client.disconnect())
  const locks = distLock(client)
  const lock = await locks.acquire('over', { ttl: 200 })
  await eventually(() => locks.stats().lost === 1, 'it is over')
  await client.select(8)
  await locks.getAcquiredLock('a')
  const opened = t.mock.method(require('../../lib/binding/engine.js'), 'open')

  assert.equal(lock.state, 'lost')

  assert.equal(opened.mock.callCount(), 0)
})
