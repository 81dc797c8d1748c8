'use strict'

// Sentinels: the primary is found, and followed when it is another.
//
// Known limits, too rare for docs/limitations.md:
// - Sentinels behind one address count as one. All must name the primary in the same way, or the difference
//   counts as a failover.
// - With ioredis, `tls` applies only with `enableTLSForSentinelMode`, as in ioredis itself. A custom
//   `Connector` is ignored.
// - After a failover, a process waits two seconds and then repeats up to 1,024 releases from the 10 seconds
//   before its last one.
// - If no sentinel responds, the last known primary is used. If all that respond reject the password, no new
//   connection is opened.
// - A process that starts while the first sentinel still names a hung primary loses one `connectTimeout`.
// - An isolated old primary is used again while at least half of the reachable sentinels are isolated with
//   it.
// - Without +subscribe, the sentinels are polled every four seconds, so the old primary can be used for that
//   long.
// - Behind a fixed address, a demoted primary can report a lock as busy from its stale copy before it first
//   replies READONLY. A replica with `replica-read-only no` is indistinguishable from a primary.

const assert = require('node:assert/strict')
const { test, before, after } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../../index.js')
const { clientKinds } = require('../support/clients.js')
const { startProxy } = require('../support/proxy.js')
const { startRedis, freePort, certificates } = require('../support/redis.js')
const { startSentinels, until } = require('../support/sentinels.js')

let shared // Nobody makes it change its primary.
const starting = startSentinels({ after })
before(async () => (shared = await starting))

let count = 0

async function assertLocks(source, server) {
  const lock = await distLock(source).acquire(`sentinel:${++count}`, { timeout: 20_000 })
  assert.equal(await server.command('HGET', lock.key, 'id'), lock.id)
  assert.equal(await lock.release(), true)
}

const connections = async (server) =>
  (await server.command('CLIENT', 'LIST')).split('\n').filter((line) => /name=dist-lock/.test(line))

test('a URL and settings of sentinels lead to the primary', async () => {
  const primary = await shared.primary()

  await assertLocks(shared.url, primary)
  await assertLocks({ sentinels: shared.addresses, name: shared.name }, primary)
})

for (const kind of clientKinds.filter(({ name }) => name.startsWith('io'))) {
  test(`${kind.name}: a client of sentinels leads to the primary`, async (t) => {
    const options = { sentinels: shared.addresses, name: shared.name, lazyConnect: true }

    await assertLocks(kind.open(t, options), await shared.primary())
  })
}

test('a sentinel that is down and one that hangs do not keep the others from being asked', async (t) => {
  const hangs = await startProxy(t, shared.sentinels[0])
  hangs.mode = 'blackhole'
  const down = { host: '127.0.0.1', port: await freePort() }
  const sentinels = [down, hangs, ...shared.addresses].map(({ host, port }) => ({ host, port }))

  await assertLocks({ sentinels, name: shared.name }, await shared.primary())
})

test('nor does one that hangs with a `connectTimeout` of a moment', async (t) => {
  const hangs = await startProxy(t, shared.sentinels[0])
  hangs.mode = 'blackhole'
  const sentinels = [hangs, ...shared.addresses].map(({ host, port }) => ({ host, port }))
  const locks = distLock({ sentinels, name: shared.name }, { connectTimeout: 200 })

  // A machine that stands still may take longer now and then.
  await until(() =>
    locks.getAcquiredLock('a').then(
      (lock) => lock === null,
      () => false,
    ),
  )
})

test('a primary that no sentinel knows is an error that says so, at the deadline', async () => {
  const locks = distLock({ sentinels: shared.addresses, name: 'another' }, { connectTimeout: 1500 })
  const matches = (error) =>
    error.code === 'ERR_LOCK_UNREACHABLE' &&
    error.cause.message === 'no sentinel knows a primary called "another"'

  await assert.rejects(locks.acquire('a'), matches)
  await assert.rejects(
    distLock(shared.url.replace('mymaster', 'another')).acquire('a', { timeout: 1500 }),
    matches,
  )
})

test('where the primary is reached under another address, `natMap` tells', async (t) => {
  const primary = await shared.primary()
  const outside = await startProxy(t, primary)
  const natMap = { [`127.0.0.1:${primary.port}`]: { host: '127.0.0.1', port: outside.port } }

  await assertLocks({ sentinels: shared.addresses, name: shared.name, natMap }, primary)

  assert.ok(outside.connections > 0)
})

test('a sentinel that names a replica is not believed', async () => {
  const [replica] = await shared.replicas()
  const primary = await shared.primary()
  const natMap = { [`127.0.0.1:${primary.port}`]: { host: '127.0.0.1', port: replica.port } }
  const settings = { sentinels: shared.addresses, name: shared.name, natMap }

  await assert.rejects(distLock(settings, { connectTimeout: 1500 }).getAcquiredLock('a'), (error) =>
    error.cause.message.endsWith('no primary, its role is slave'),
  )
})

test('a sentinel that is out of date does not keep the others from being believed', async (t) => {
  const [replica] = await shared.replicas()
  const config = `sentinel monitor ${shared.name} 127.0.0.1 ${replica.port} 2`
  const { host, port } = await startRedis(t, { args: ['--sentinel'], config })
  const sentinels = [{ host, port }, ...shared.addresses]

  await assertLocks({ sentinels, name: shared.name }, await shared.primary())
})

test('nor does it if the user may not ask servers for their role', async (t) => {
  const users = { locks: 'on >secret ~* &* +@all -role' }
  const primary = await startRedis(t, { users })
  const replica = await startRedis(t, { users, replicaOf: { port: await freePort() } })
  const sentinels = []
  for (const named of [replica, primary]) {
    const config = `sentinel monitor main 127.0.0.1 ${named.port} 2`
    const { host, port } = await startRedis(t, { args: ['--sentinel'], config })
    sentinels.push({ host, port })
  }

  await assertLocks({ sentinels, name: 'main', username: 'locks', password: 'secret' }, primary)
})

test('a lock is renewed while no sentinel answers', async (t) => {
  const sentinels = await startSentinels(t, { replicas: 0, sentinels: 1 })
  const locks = distLock(sentinels.url)
  const lock = await locks.acquire('a', { ttl: 3000, autoExtend: true })

  await Promise.all(sentinels.sentinels.map((sentinel) => sentinel.stop()))
  await sleep(lock.remaining)

  assert.equal(lock.state, 'held')
  assert.equal(await lock.release(), true)
})

test('the last known primary is used while all sentinels hang, also with a short connectTimeout', async (t) => {
  const { url, servers, sentinels } = await startSentinels(t, { replicas: 0, sentinels: 1 })
  const locks = distLock(url, { connectTimeout: 1500 })
  assert.equal(await (await locks.acquire('a')).release(), true)

  await sentinels[0].pause()
  await servers[0].command('CLIENT', 'KILL', 'TYPE', 'normal', 'SKIPME', 'yes')

  assert.equal(await (await locks.acquire('a')).release(), true)
})

test('sentinels have credentials of their own', async (t) => {
  const sentinel = { args: ['--sentinel', '--requirepass', 'hush'] }
  const one = await startSentinels(t, {
    replicas: 0,
    sentinels: 1,
    sentinel: { ...sentinel, password: 'hush' },
  })
  const settings = { sentinels: one.addresses, name: one.name }
  const code = (expected) => (error) =>
    error.redisCode === expected && !`${error.message} ${error.cause.message}`.includes('wrong')

  await assertLocks({ ...settings, sentinelPassword: 'hush' }, one.servers[0])
  await assertLocks(`${one.url}&sentinelPassword=hush`, one.servers[0])
  await assert.rejects(distLock(settings).acquire('a'), {
    redisCode: 'NOAUTH',
    message: /a sentinel says so: check .*sentinelPassword/,
  })
  await assert.rejects(
    distLock({ ...settings, sentinelPassword: 'wrong' }).acquire('a'),
    code('WRONGPASS'),
  )
})

test('TLS to the primary and to the sentinels is as each is configured', async (t) => {
  const { ca } = certificates()
  const tls = { tls: true, args: ['--tls-replication', 'yes'] }
  const sentinel = { tls: true, args: ['--sentinel', '--tls-replication', 'yes'] }
  const one = await startSentinels(t, { replicas: 0, sentinels: 1, server: tls, sentinel })
  const sentinels = one.sentinels.map(({ host, tlsPort }) => ({ host, port: tlsPort }))
  const settings = { sentinels, name: one.name, tls: { ca: ca.cert }, sentinelTLS: { ca: ca.cert } }

  await assertLocks(settings, one.servers[0])
  await assertLocks({ ...settings, sentinels: one.addresses, sentinelTLS: false }, one.servers[0])
  for (const untrusted of [{ tls: true }, { sentinelTLS: true }]) {
    const locks = distLock({ ...settings, ...untrusted })
    await assert.rejects(locks.acquire('a'), /cannot trust Redis/)
  }
})

test('a failover on command is followed: locks stay held, waiters in order, the old primary is left', async (t) => {
  const sentinels = await startSentinels(t)
  const old = await sentinels.primary()
  const locks = distLock(sentinels.url)
  const renewed = await locks.acquire('renewed', { ttl: 5000, autoExtend: true })
  const held = await locks.acquire('held')
  const order = []
  const waiting = ['first', 'second', 'third'].map(async (name) => {
    const lock = await locks.acquire('held', { owner: name })
    order.push(name)
    await lock.release()
  })
  const [replica] = await sentinels.replicas()
  await until(() => replica.command('ZCARD', 'dist-lock:queue:{lock:held}').then((n) => n >= 3))

  const primary = await sentinels.failover()
  await until(async () => (await connections(old)).length === 0)

  // Sentinels make it a replica seconds later; what it grants until then is lost.
  assert.match(await old.command('INFO', 'replication'), /role:master/)
  assert.equal(await held.extend(30_000), true)
  assert.equal(await held.release(), true)
  await Promise.all(waiting)
  assert.deepEqual(order, ['first', 'second', 'third'])
  await sleep(renewed.remaining)
  assert.equal(renewed.state, 'held')
  assert.equal(await primary.command('HGET', 'lock:renewed', 'id'), renewed.id)
  assert.equal(await renewed.release(), true)
})

test('the old primary is left before all replicas follow the new one, which may take seconds', async (t) => {
  const sentinels = await startSentinels(t, { replicas: 2, downAfter: 8000 })
  const [leader] = sentinels.sentinels
  const old = await sentinels.primary()
  const replicas = await sentinels.replicas()
  // The leader is not the one that is asked first, and tells the others last.
  const addresses = sentinels.addresses.slice().reverse()
  const locks = distLock({ sentinels: addresses, name: sentinels.name })
  await (await locks.acquire('a')).release()
  await until(async () => (await connections(leader)).some((line) => /sub=[1-9]/.test(line)))
  let isOver = false
  const listener = await leader.connect()
  listener.onPush = () => (isOver = true)
  await listener.command('SUBSCRIBE', '+switch-master')

  const failover = sentinels.failover()
  // Sentinel closes the connections to a server whose role it changes.
  const roles = () =>
    Promise.all(replicas.map((replica) => replica.command('ROLE').catch(() => [])))
  const promoted = await until(async () => {
    const at = (await roles()).findIndex(([role]) => role === 'master')
    return replicas[at]
  })
  await replicas.find((replica) => replica !== promoted).pause()
  await until(async () => (await connections(old)).length === 0)

  assert.equal(isOver, false)
  await failover
})

test('a primary that dies is followed: waiters wait on, and holders learn whether their lock is lost', async (t) => {
  const sentinels = await startSentinels(t)
  const primary = await sentinels.primary()
  const [replica] = await sentinels.replicas()
  const locks = distLock(sentinels.url, { ttl: 60_000 })
  const kept = await locks.acquire('kept')
  const waiting = locks.acquire('kept', { owner: 'waiter' })
  await until(() => replica.command('EXISTS', 'dist-lock:queue:{lock:kept}'))
  await sentinels.cut(replica)
  const forgotten = await locks.acquire('forgotten')

  await primary.stop()
  assert.equal(await sentinels.switchedFrom(primary), replica)

  await until(() => forgotten.state === 'lost')
  assert.equal(forgotten.signal.reason.code, 'ERR_LOCK_LOST')
  assert.equal(forgotten.remaining, 0)
  const another = await locks.acquire('forgotten')
  assert.ok(another.fencingToken > forgotten.fencingToken)
  assert.equal(kept.state, 'held')
  assert.equal(await kept.release(), true)
  assert.equal((await waiting).owner, 'waiter')
})

test('a primary that hangs while it is connected to is left as soon as another one takes over', async (t) => {
  const sentinels = await startSentinels(t, { downAfter: 2000 })
  const locks = distLock(sentinels.url, { connectTimeout: 60_000, commandTimeout: 300 })
  await (await locks.acquire('a')).release()
  const old = await sentinels.primary()

  await old.pause()
  // By then, its connection is given up, and another one is begun.
  await Promise.allSettled([locks.acquire('b', { timeout: 1000 })])
  await sentinels.switchedFrom(old)
  const switched = performance.now()
  await (await locks.acquire('a')).release()

  const took = performance.now() - switched
  assert.ok(took < 5000, `${took} ms`)
})

test('so it is by a connection for messages alone, as with `minReplicas`', async (t) => {
  const sentinels = await startSentinels(t, { downAfter: 2000 })
  const locks = distLock(sentinels.url, {
    connectTimeout: 60_000,
    commandTimeout: 300,
    minReplicas: 1,
  })
  await locks.getAcquiredLock('a')
  const old = await sentinels.primary()

  await old.pause()
  // A request subscribes first.
  await Promise.allSettled([locks.request('a', { timeout: 1000 }, () => {})])
  await sentinels.switchedFrom(old)
  const switched = performance.now()

  assert.deepEqual(await locks.info(), { mode: 'queue' })
  const took = performance.now() - switched
  assert.ok(took < 20_000, `${took} ms`)
})

test('a process that begins while the primary hangs asks the sentinels again', async (t) => {
  const [old, next] = [await startRedis(t), await startRedis(t)]
  const config = `sentinel monitor main 127.0.0.1 ${old.port} 2`
  const start = () => startRedis(t, { args: ['--sentinel'], config })
  const [sentinel, outOfDate] = [await start(), await start()]
  await old.pause()
  const sentinels = [sentinel, outOfDate].map(({ host, port }) => ({ host, port }))
  const locks = distLock({ sentinels, name: 'main' }, { connectTimeout: 8000 })
  // By then, each way to it has begun a connection.
  await assert.rejects(locks.acquire('a', { timeout: 2500 }))

  await sentinel.command('SENTINEL', 'REMOVE', 'main')
  await sentinel.command('SENTINEL', 'MONITOR', 'main', '127.0.0.1', next.port, 2)

  const lock = await locks.acquire('a', { timeout: 5000 })
  assert.equal(await next.command('HGET', lock.key, 'id'), lock.id)
})

test('a process that begins waits for a primary that is slow to answer a connection', async (t) => {
  const primary = await startRedis(t)
  const slow = await startProxy(t, primary)
  const config = `sentinel monitor main 127.0.0.1 ${slow.port} 2`
  const { host, port } = await startRedis(t, { args: ['--sentinel'], config })
  // Longer than an attempt may take that is not accepted.
  slow.delay.reply = 2300
  const locks = distLock({ sentinels: [{ host, port }], name: 'main' }, { connectTimeout: 8000 })

  assert.equal(await locks.getAcquiredLock('a'), null)
})

test('after a failover nothing is granted for `failoverSettleTime`, and what is held stays held', async (t) => {
  const settle = 2500
  const sentinels = await startSentinels(t)
  const old = await sentinels.primary()
  const locks = distLock(sentinels.url, { failoverSettleTime: settle, connectTimeout: 1800 })
  const held = await locks.acquire('held')
  const waiting = locks.acquire('held')
  const [replica] = await sentinels.replicas()
  await until(() => replica.command('EXISTS', 'dist-lock:queue:{lock:held}'))

  const failover = sentinels.failover()
  await until(async () => (await connections(old)).length === 0)
  const changed = performance.now()
  const patient = locks.acquire('free')
  await assert.rejects(locks.acquire('free', { timeout: 0 }), {
    code: 'ERR_LOCK_UNREACHABLE',
    message: /another server took over; no lock is granted for \d+ ms more/,
  })
  await assert.rejects(locks.acquire('free', { timeout: 100 }), { code: 'ERR_LOCK_UNREACHABLE' })
  assert.equal(held.state, 'held')
  assert.equal(await held.release(), true)

  await failover
  const granted = await Promise.all([patient, waiting])
  // What it was told before it left the old one may have been a little earlier.
  assert.ok(performance.now() - changed > settle - 1200)
  for (const lock of granted) assert.equal(await lock.release(), true)
})
