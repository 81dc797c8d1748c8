'use strict'

// Sentinel: discovering the primary and following failovers.
//
// Known limits that do not affect safety:
// - Sentinels behind one address count as one. All must name the primary in the same way, or the difference
//   counts as a failover.
// - After a failover, a process waits two seconds and then repeats up to 1,024 releases from the 10 seconds
//   before its last one.
// - If all sentinels that respond reject the password, no new connection is opened.
// - A process that starts while the first sentinel still names a hung primary loses one `connectTimeout`.
// - Behind a fixed address, a demoted primary can report a lock as busy from its stale copy before it first
//   replies READONLY.

const assert = require('node:assert/strict')
const { test, before, after } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../../index.js')
const { clientKinds } = require('../support/clients.js')
const { startProxy } = require('../support/proxy.js')
const { startRedis, freePort, certificates } = require('../support/redis.js')
const { startSentinels, until } = require('../support/sentinels.js')

let shared // No test triggers a failover on this deployment.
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

test('Sentinel URLs and settings resolve to the primary', async () => {
  const primary = await shared.primary()

  await assertLocks(shared.url, primary)
  await assertLocks({ sentinels: shared.addresses, name: shared.name }, primary)
})

for (const kind of clientKinds.filter(({ name }) => name.startsWith('io'))) {
  test(`${kind.name}: a Sentinel client resolves to the primary`, async (t) => {
    const options = { sentinels: shared.addresses, name: shared.name, lazyConnect: true }

    await assertLocks(kind.open(t, options), await shared.primary())
  })
}

test('a sentinel that is down or hangs does not prevent querying the others', async (t) => {
  const hangs = await startProxy(t, shared.sentinels[0])
  hangs.mode = 'blackhole'
  const down = { host: '127.0.0.1', port: await freePort() }
  const sentinels = [down, hangs, ...shared.addresses].map(({ host, port }) => ({ host, port }))

  await assertLocks({ sentinels, name: shared.name }, await shared.primary())
})

test('a hung sentinel does not prevent discovery with a very short `connectTimeout`', async (t) => {
  const hangs = await startProxy(t, shared.sentinels[0])
  hangs.mode = 'blackhole'
  const sentinels = [hangs, ...shared.addresses].map(({ host, port }) => ({ host, port }))
  const locks = distLock({ sentinels, name: shared.name }, { connectTimeout: 200 })

  // Retry, because a machine stall can exceed the timeout.
  await until(() =>
    locks.getAcquiredLock('a').then(
      (lock) => lock === null,
      () => false,
    ),
  )
})

test('an unknown primary name fails at the deadline with that name in the error', async () => {
  const locks = distLock({ sentinels: shared.addresses, name: 'another' }, { connectTimeout: 1500 })
  const matches = (error) =>
    error.code === 'ERR_LOCK_UNREACHABLE' && /sentinel.*"another"/.test(error.cause.message)

  await assert.rejects(locks.acquire('a'), matches)
  await assert.rejects(
    distLock(shared.url.replace('mymaster', 'another')).acquire('a', { timeout: 1500 }),
    matches,
  )
})

test("`natMap` translates the primary's address", async (t) => {
  const primary = await shared.primary()
  const outside = await startProxy(t, primary)
  const natMap = { [`127.0.0.1:${primary.port}`]: { host: '127.0.0.1', port: outside.port } }

  await assertLocks({ sentinels: shared.addresses, name: shared.name, natMap }, primary)

  assert.ok(outside.connections > 0)
})

test('a server that a sentinel reports as primary is rejected if it is a replica', async () => {
  const [replica] = await shared.replicas()
  const primary = await shared.primary()
  const natMap = { [`127.0.0.1:${primary.port}`]: { host: '127.0.0.1', port: replica.port } }
  const settings = { sentinels: shared.addresses, name: shared.name, natMap }

  await assert.rejects(distLock(settings, { connectTimeout: 1500 }).getAcquiredLock('a'), (error) =>
    /primary.*role.*slave/.test(error.cause.message),
  )
})

test('a stale sentinel does not override the others', async (t) => {
  const [replica] = await shared.replicas()
  const config = `sentinel monitor ${shared.name} 127.0.0.1 ${replica.port} 2`
  const { host, port } = await startRedis(t, { args: ['--sentinel'], config })
  const sentinels = [{ host, port }, ...shared.addresses]

  await assertLocks({ sentinels, name: shared.name }, await shared.primary())
})

test('a stale sentinel does not override the others if the user may not run ROLE', async (t) => {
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

test('a lock is renewed while all sentinels are down', async (t) => {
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

test('sentinels use their own credentials', async (t) => {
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
    message: /sentinelPassword/,
  })
  await assert.rejects(
    distLock({ ...settings, sentinelPassword: 'wrong' }).acquire('a'),
    code('WRONGPASS'),
  )
})

test('TLS is configured separately for the primary and the sentinels', async (t) => {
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
    await assert.rejects(locks.acquire('a'), {
      code: 'ERR_LOCK_UNREACHABLE',
      message: /certificate/,
    })
  }
})

test('a manual failover preserves locks and waiter order, and the process leaves the old primary', async (t) => {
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

  // The sentinels demote it only seconds later. Anything that it grants until then is lost.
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

test('the process leaves the old primary before all replicas have been reconfigured', async (t) => {
  const sentinels = await startSentinels(t, { replicas: 2, downAfter: 8000 })
  const [leader] = sentinels.sentinels
  const old = await sentinels.primary()
  const replicas = await sentinels.replicas()
  // The leader is not queried first, and it is the last to announce the switch.
  const addresses = sentinels.addresses.slice().reverse()
  const locks = distLock({ sentinels: addresses, name: sentinels.name })
  await (await locks.acquire('a')).release()
  await until(async () => (await connections(leader)).some((line) => /sub=[1-9]/.test(line)))
  let hasSwitched = false
  const listener = await leader.connect()
  listener.onPush = () => (hasSwitched = true)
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

  assert.equal(hasSwitched, false)
  await failover
})

test('after a primary crashes, waiters keep waiting and holders learn whether their lock survived', async (t) => {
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

test('a connection attempt to a hung primary is abandoned as soon as the failover completes', async (t) => {
  const sentinels = await startSentinels(t, { downAfter: 2000 })
  const locks = distLock(sentinels.url, { connectTimeout: 60_000, commandTimeout: 300 })
  await (await locks.acquire('a')).release()
  const old = await sentinels.primary()

  await old.pause()
  // By the end of this call, the connection has been dropped and a new attempt is pending.
  await Promise.allSettled([locks.acquire('b', { timeout: 1000 })])
  await sentinels.switchedFrom(old)
  const switched = performance.now()
  await (await locks.acquire('a')).release()

  const took = performance.now() - switched
  assert.ok(took < 5000, `${took} ms`)
})

test('a Pub/Sub connection attempt to a hung primary is abandoned too, with `minReplicas`', async (t) => {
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

test('a process that starts while the primary hangs queries the sentinels again', async (t) => {
  const [old, next] = [await startRedis(t), await startRedis(t)]
  const config = `sentinel monitor main 127.0.0.1 ${old.port} 2`
  const start = () => startRedis(t, { args: ['--sentinel'], config })
  const [sentinel, outOfDate] = [await start(), await start()]
  await old.pause()
  const sentinels = [sentinel, outOfDate].map(({ host, port }) => ({ host, port }))
  const locks = distLock({ sentinels, name: 'main' }, { connectTimeout: 8000 })
  // By the end of this call, every connection attempt to the old primary has started.
  await assert.rejects(locks.acquire('a', { timeout: 2500 }))

  await sentinel.command('SENTINEL', 'REMOVE', 'main')
  await sentinel.command('SENTINEL', 'MONITOR', 'main', '127.0.0.1', next.port, 2)

  const lock = await locks.acquire('a', { timeout: 5000 })
  assert.equal(await next.command('HGET', lock.key, 'id'), lock.id)
})

test('a starting process waits for a primary whose handshake is slow', async (t) => {
  const primary = await startRedis(t)
  const slow = await startProxy(t, primary)
  const config = `sentinel monitor main 127.0.0.1 ${slow.port} 2`
  const { host, port } = await startRedis(t, { args: ['--sentinel'], config })
  // Longer than the timeout for an attempt whose TCP connection is not accepted.
  slow.delay.reply = 2300
  const locks = distLock({ sentinels: [{ host, port }], name: 'main' }, { connectTimeout: 8000 })

  assert.equal(await locks.getAcquiredLock('a'), null)
})

test('no lock is granted for `failoverSettleTime` after a failover, and held locks stay held', async (t) => {
  const gracePeriod = 2500
  const sentinels = await startSentinels(t)
  const old = await sentinels.primary()
  const locks = distLock(sentinels.url, { failoverSettleTime: gracePeriod, connectTimeout: 1800 })
  const held = await locks.acquire('held')
  const waiting = locks.acquire('held')
  const [replica] = await sentinels.replicas()
  await until(() => replica.command('EXISTS', 'dist-lock:queue:{lock:held}'))

  const failover = sentinels.failover()
  await until(async () => (await connections(old)).length === 0)
  const changed = performance.now()
  const withoutTimeout = locks.acquire('free')
  await assert.rejects(locks.acquire('free', { timeout: 0 }), {
    code: 'ERR_LOCK_UNREACHABLE',
    message: /\d+ ms.*failoverSettleTime/,
  })
  await assert.rejects(locks.acquire('free', { timeout: 100 }), { code: 'ERR_LOCK_UNREACHABLE' })
  assert.equal(held.state, 'held')
  assert.equal(await held.release(), true)

  await failover
  const granted = await Promise.all([withoutTimeout, waiting])
  // The process may have learned of the failover shortly before it left the old primary.
  assert.ok(performance.now() - changed > gracePeriod - 1200)
  for (const lock of granted) assert.equal(await lock.release(), true)
})
