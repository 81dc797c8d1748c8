'use strict'

// Failovers behind a fixed address, such as a DNS name, a service or a proxy.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const net = require('node:net')
const { test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../../index.js')
const { eventually } = require('../support/outcome.js')
const { freePort, startRedis } = require('../support/redis.js')

/** Starts a proxy that sends new connections to the server in `to`. Open connections are not redirected. */
async function startAddress(t, to) {
  const address = { to }
  const sockets = new Set()
  const listener = net.createServer((client) => {
    const server = net.connect(address.to.port, '127.0.0.1')
    client.pipe(server).pipe(client)
    for (const socket of [client, server]) {
      sockets.add(socket.on('error', () => {}))
      socket.on('close', () => [client, server].forEach((one) => one.destroy()))
    }
  })
  t.after(() => {
    listener.close()
    for (const socket of sockets) socket.destroy()
  })
  await once(listener.listen(0, '127.0.0.1'), 'listening')
  address.port = listener.address().port
  return address
}

for (const [how, close] of Object.entries({
  'all its connections': () => {},
  'the Pub/Sub connection': (server) => server.command('CLIENT', 'KILL', 'TYPE', 'normal'),
})) {
  test(`the subscription follows a failover behind a fixed address, even if the old primary keeps ${how}`, async (t) => {
    const before = await startRedis(t)
    const next = await startRedis(t, { replicaOf: before })
    const address = await startAddress(t, before)
    const isUp = async () => /master_link_status:up/.test(await next.command('INFO', 'replication'))
    await eventually(isUp, 'the replica is in sync')
    const locks = distLock({ host: '127.0.0.1', port: address.port })
    const channels = (server) => server.command('PUBSUB', 'CHANNELS', 'dist-lock:process:*')
    const held = await locks.acquire('before')
    const waiting = locks.acquire('before')
    await eventually(async () => (await channels(before)).length === 1, 'the process subscribes')
    await held.release()
    await (await waiting).release()

    await next.command('REPLICAOF', 'NO', 'ONE')
    await before.command('REPLICAOF', '127.0.0.1', next.port)
    address.to = next
    await close(before)
    const lock = await locks.acquire('after')
    const waiter = locks.acquire('after')

    await eventually(
      async () => (await channels(next)).length === 1,
      'the process subscribes on the new primary',
    )
    assert.deepEqual(await channels(before), [])
    assert.equal(await lock.release(), true)
    assert.equal(await (await waiter).release(), true)
  })
}

test('once the old primary has rejected an operation, no further operation reaches it', async (t) => {
  const before = await startRedis(t)
  const next = await startRedis(t, { replicaOf: before })
  const address = await startAddress(t, before)
  const isUp = async () => /master_link_status:up/.test(await next.command('INFO', 'replication'))
  await eventually(isUp, 'the replica is in sync')
  const locks = distLock({ host: '127.0.0.1', port: address.port })
  const acquireMany = () =>
    Promise.all(Array.from({ length: 100 }, (_, at) => locks.acquire(`many-${at}`)))
  await (await locks.acquire('one')).release()
  for (const lock of await acquireMany()) await lock.release()

  await next.command('REPLICAOF', 'NO', 'ONE')
  await before.command('REPLICAOF', '127.0.0.1', next.port)
  address.to = next
  await locks.acquire('one')

  for (const lock of await acquireMany()) assert.equal(await lock.release(), true)
})

for (const [which, options] of Object.entries({
  'by default': {},
  'with failoverSettleTime': { failoverSettleTime: 100 },
  'in polling mode': { username: 'classic', password: 'secret' },
  'with access to only part of INFO': { username: 'few', password: 'secret' },
})) {
  test(`${which}, no connection stays on the old primary after a reconnect`, async (t) => {
    const classic = 'on >secret ~lock:* +@all'
    const users = { classic, few: `${classic} -info +info|server` }
    const [before, next] = [await startRedis(t, { users }), await startRedis(t, { users })]
    const address = await startAddress(t, before)
    const { username, password, ...settings } = options
    const locks = distLock({ host: '127.0.0.1', port: address.port, username, password }, settings)
    const held = await locks.acquire('before')
    await (await locks.acquire('one')).release()

    address.to = next
    await before.command('CLIENT', 'KILL', 'TYPE', 'normal')
    const lock = await locks.acquire('one')

    assert.equal(
      await distLock(next.url).acquire('one', { timeout: 0 }),
      false,
      'the lock has two holders',
    )
    assert.equal(await lock.release(), true)
    await eventually(() => held.state === 'lost', 'the loss is detected on the new primary')
  })
}

test('a process whose subscription reaches a new primary leaves the old one, even if that accepts writes', async (t) => {
  const [before, next] = [await startRedis(t), await startRedis(t)]
  const address = await startAddress(t, before)
  const locks = distLock({ host: '127.0.0.1', port: address.port })
  await distLock(before.url).acquire('one')
  await locks.getAcquiredLock('one')

  address.to = next
  const lock = await locks.acquire('one', { timeout: 15000 })

  assert.equal((await distLock(next.url).getAcquiredLock('one')).id, lock.id)
})

/** Starts a read-only replica whose primary does not exist. */
async function startStaleReplica(t, users) {
  return startRedis(t, { users, replicaOf: { port: await freePort() } })
}

for (const [way, count, login] of [
  ['a single call', 1],
  ['many calls', 20],
  ['a user in polling mode', 1, { username: 'classic', password: 'secret' }],
]) {
  test(`the promotion of a connected replica starts the grace period, for ${way}`, async (t) => {
    const users = { classic: 'on >secret ~lock:* +@all' }
    const [before, next] = [await startRedis(t, { users }), await startStaleReplica(t, users)]
    const address = await startAddress(t, before)
    const locks = distLock(
      { host: '127.0.0.1', port: address.port, ...login },
      { failoverSettleTime: 1000 },
    )
    const all = (call) => Promise.all(Array.from({ length: count }, call))
    await distLock(before.url).acquire('a')
    assert.equal(await locks.acquire('a', { timeout: 0 }), false)
    address.to = next
    await before.stop()
    await all(() => locks.getAcquiredLock('a'))
    await all(() => locks.getAcquiredLock('a'))
    // A grace period that had started with the first connection would have ended after this.
    await sleep(1000)

    const promoted = performance.now()
    await next.command('REPLICAOF', 'NO', 'ONE')
    const assertAfterGracePeriod = () =>
      assert.ok(performance.now() - promoted >= 1000, 'it was granted during the grace period')
    const assertGracePeriodError = (error) => assert.match(error.message, /grace period/)

    await all(() =>
      locks.acquire('a', { timeout: 0 }).then(assertAfterGracePeriod, assertGracePeriodError),
    )
  })
}

test('after connecting to a replica, releases and reads go to the primary once the address points to it', async (t) => {
  const [replica, primary] = [await startStaleReplica(t), await startRedis(t)]
  const names = Array.from({ length: 20 }, (_, at) => `many-${at}`)
  const firstCalls = {
    read: async (locks, lock) => (await locks.getAcquiredLock(lock.resource))?.id === lock.id,
    release: (_, lock) => lock.release(),
  }
  for (const [name, first] of Object.entries(firstCalls)) {
    const address = await startAddress(t, replica)
    const locks = distLock({ host: '127.0.0.1', port: address.port }, { keyPrefix: name })
    // Connects while the address still points to the replica.
    await Promise.all(names.map((one) => locks.getAcquiredLock(one)))
    address.to = primary
    const held = []
    for (const one of names) held.push(await locks.acquire(one))

    const results = await Promise.all(held.map((lock) => first(locks, lock)))

    assert.deepEqual(new Set(results), new Set([true]), name)
  }
})

test('a primary that was demoted in between starts the grace period, and holders detect lost locks', async (t) => {
  const [ours, other] = await Promise.all([startRedis(t), startRedis(t)])
  await other.command('CONFIG', 'SET', 'repl-diskless-sync-delay', 0)
  const locks = distLock(ours.url, { failoverSettleTime: 60_000 })
  const held = await locks.acquire('a')
  await ours.command('REPLICAOF', other.host, other.port)
  await eventually(
    async () => !(await ours.command('EXISTS', 'lock:a')),
    'it has synced from its new primary',
  )
  await assert.rejects(locks.acquire('b', { timeout: 0 }), { redisCode: 'READONLY' })

  await ours.command('REPLICAOF', 'NO', 'ONE')

  const isInGracePeriod = () =>
    locks
      .acquire('a', { timeout: 0 })
      .then(assert.fail, ({ message }) => /grace period/.test(message))
  await eventually(isInGracePeriod, 'the grace period starts')
  await eventually(() => held.state === 'lost', 'the holder detects the loss')
})
