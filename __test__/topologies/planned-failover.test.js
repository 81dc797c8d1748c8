'use strict'

// Another server becomes the primary behind an address that stays the same: a name, a service, a proxy.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const net = require('node:net')
const { test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../../index.js')
const { eventually } = require('../support/outcome.js')
const { freePort, startRedis } = require('../support/redis.js')

/** An address that leads to the server in `to`; the connections that are open stay where they are. */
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
  'the one for messages': (server) => server.command('CLIENT', 'KILL', 'TYPE', 'normal'),
})) {
  test(`messages follow the primary behind a fixed address, though the old one keeps ${how}`, async (t) => {
    const before = await startRedis(t)
    const next = await startRedis(t, { replicaOf: before })
    const address = await startAddress(t, before)
    const isUp = async () => /master_link_status:up/.test(await next.command('INFO', 'replication'))
    await eventually(isUp, 'it replicates')
    const locks = distLock({ host: '127.0.0.1', port: address.port })
    const channels = (server) => server.command('PUBSUB', 'CHANNELS', 'dist-lock:process:*')
    const held = await locks.acquire('before')
    const waiting = locks.acquire('before')
    await eventually(async () => (await channels(before)).length === 1, 'it listens')
    await held.release()
    await (await waiting).release()

    await next.command('REPLICAOF', 'NO', 'ONE')
    await before.command('REPLICAOF', '127.0.0.1', next.port)
    address.to = next
    await close(before)
    const lock = await locks.acquire('after')
    const waiter = locks.acquire('after')

    await eventually(async () => (await channels(next)).length === 1, 'it listens to the new one')
    assert.deepEqual(await channels(before), [])
    assert.equal(await lock.release(), true)
    assert.equal(await (await waiter).release(), true)
  })
}

test('once the old primary has refused a step, none of the others reaches it', async (t) => {
  const before = await startRedis(t)
  const next = await startRedis(t, { replicaOf: before })
  const address = await startAddress(t, before)
  const isUp = async () => /master_link_status:up/.test(await next.command('INFO', 'replication'))
  await eventually(isUp, 'it replicates')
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
  'none stays': {},
  'with failoverSettleTime, none stays': { failoverSettleTime: 100 },
  'of a user without a queue, none stays': { username: 'classic', password: 'secret' },
  'of one who may read only a part of INFO, none stays': { username: 'few', password: 'secret' },
})) {
  test(`${which} at an old primary after reconnecting`, async (t) => {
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

    assert.equal(await distLock(next.url).acquire('one', { timeout: 0 }), false, 'two have it')
    assert.equal(await lock.release(), true)
    await eventually(() => held.state === 'lost', 'the new one does not know it')
  })
}

test('a process whose subscription reaches a new primary leaves the old one, although that still accepts writes', async (t) => {
  const [before, next] = [await startRedis(t), await startRedis(t)]
  const address = await startAddress(t, before)
  const locks = distLock({ host: '127.0.0.1', port: address.port })
  await distLock(before.url).acquire('one')
  await locks.getAcquiredLock('one')

  address.to = next
  const lock = await locks.acquire('one', { timeout: 15000 })

  assert.equal((await distLock(next.url).getAcquiredLock('one')).id, lock.id)
})

/** A server that refuses to write, and hears of nothing that is written elsewhere. */
async function startStaleReplica(t, users) {
  return startRedis(t, { users, replicaOf: { port: await freePort() } })
}

for (const [way, count, login] of [
  ['a single call', 1],
  ['many calls', 20],
  ['a user without a queue', 1, { username: 'classic', password: 'secret' }],
]) {
  test(`a replica that becomes the primary while it is connected to settles, for ${way}`, async (t) => {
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
    // What counted from the first connection would be over.
    await sleep(1000)

    const promoted = performance.now()
    await next.command('REPLICAOF', 'NO', 'ONE')
    const isLate = () => assert.ok(performance.now() - promoted >= 1000, 'it has not settled')
    const saysWhy = (error) => assert.match(error.message, /another server took over/)

    await all(() => locks.acquire('a', { timeout: 0 }).then(isLate, saysWhy))
  })
}

test('who met a replica at the address releases and looks at the primary once that is there', async (t) => {
  const [replica, primary] = [await startStaleReplica(t), await startRedis(t)]
  const names = Array.from({ length: 20 }, (_, at) => `many-${at}`)
  const firsts = {
    look: async (locks, lock) => (await locks.getAcquiredLock(lock.resource))?.id === lock.id,
    release: (_, lock) => lock.release(),
  }
  for (const [name, first] of Object.entries(firsts)) {
    const address = await startAddress(t, replica)
    const locks = distLock({ host: '127.0.0.1', port: address.port }, { keyPrefix: name })
    // So many go over another connection than a single one.
    await Promise.all(names.map((one) => locks.getAcquiredLock(one)))
    address.to = primary
    const held = []
    for (const one of names) held.push(await locks.acquire(one))

    const answers = await Promise.all(held.map((lock) => first(locks, lock)))

    assert.deepEqual(new Set(answers), new Set([true]), name)
  }
})

test('a primary that was a replica meanwhile settles, and its holders hear what it has lost', async (t) => {
  const [ours, other] = await Promise.all([startRedis(t), startRedis(t)])
  await other.command('CONFIG', 'SET', 'repl-diskless-sync-delay', 0)
  const locks = distLock(ours.url, { failoverSettleTime: 60_000 })
  const held = await locks.acquire('a')
  await ours.command('REPLICAOF', other.host, other.port)
  await eventually(async () => !(await ours.command('EXISTS', 'lock:a')), 'it is a copy')
  await assert.rejects(locks.acquire('b', { timeout: 0 }), { redisCode: 'READONLY' })

  await ours.command('REPLICAOF', 'NO', 'ONE')

  const settles = () =>
    locks.acquire('a', { timeout: 0 }).then(assert.fail, ({ message }) => /took over/.test(message))
  await eventually(settles, 'it settles')
  await eventually(() => held.state === 'lost', 'its holder knows')
})
