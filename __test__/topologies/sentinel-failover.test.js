'use strict'

// `SENTINEL FAILOVER` with healthy servers. The replica detaches up to a second before the sentinels
// announce it, and loses what the old primary grants in between.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const { managerFor } = require('../support/manager.js')
const { startSentinels, until } = require('../support/sentinels.js')

/** Starts a deployment in which only a command starts a failover, and a manager that follows it. */
async function setUp(t, { options, permissions } = {}) {
  const group = await startSentinels(t, { downAfter: 60_000 })
  const [leader] = group.sentinels
  const [primary, replica] = group.servers
  const source = { sentinels: group.addresses, name: group.name }
  if (permissions) {
    for (const sentinel of group.sentinels) {
      await sentinel.command('ACL', 'SETUSER', 'locks', 'on', '>pw', ...permissions.split(' '))
    }
    Object.assign(source, { sentinelUsername: 'locks', sentinelPassword: 'pw' })
  }
  const locks = managerFor(t, source, { ttl: 60_000, ...options })
  await (await locks.acquire('warm-up')).release()
  const subscriptions = permissions?.match(/&/g).length ?? 3
  const clients = () => leader.command('CLIENT', 'LIST')
  await until(async () => (await clients()).includes(` sub=${subscriptions} `))
  // A replica that has synced without a disk receives writes only after its first acknowledgement.
  await primary.command('SET', 'replicated', 1)
  await until(() => replica.command('EXISTS', 'replicated'))
  await until(async () =>
    /link-status,ok/.test(await leader.command('SENTINEL', 'REPLICAS', group.name)),
  )

  const events = new Set()
  await group.watch(({ event }) => events.add(event))
  const published = (event) => until(() => events.has(event))
  /** Resolves once the leader has sent `REPLICAOF NO ONE`. */
  const beginFailover = async () => {
    await until(() => leader.command('SENTINEL', 'FAILOVER', group.name).catch(() => false))
    await published('+failover-state-wait-promotion')
  }
  return { group, leader, primary, replica, locks, published, beginFailover }
}

/** Keeps a failover from progressing, until it times out. */
const refusePromotion = (replica) =>
  replica.command('ACL', 'SETUSER', 'default', '-slaveof', '-replicaof')

/** Starts calls for new names until the returned function is called, which resolves with their locks. */
function keepAcquiring(locks) {
  const calls = []
  const ways = [
    (name) => locks.acquire(name),
    (name) => locks.acquire(name, { timeout: 0 }),
    (name) => locks.acquire(name, { permits: 2 }),
    (name) => locks.acquire([name, `${name}:b`]).then(({ locks: [lock] }) => lock),
  ]
  const next = () => calls.push(ways[calls.length % ways.length](`job:${calls.length}`))
  const timer = setInterval(next, 20).unref()
  return () => {
    clearInterval(timer)
    return Promise.all(calls)
  }
}

async function assertAllStored(server, granted) {
  const missing = []
  for (const { key } of granted) if (!(await server.command('EXISTS', key))) missing.push(key)
  assert.deepEqual(missing, [])
}

describe('SENTINEL FAILOVER', { concurrency: 2 }, () => {
  test('loses no grant and fails no call', async (t) => {
    const { group, leader, primary, replica, locks, beginFailover } = await setUp(t)
    const held = await locks.acquire('contended')
    const waiting = locks.acquire('contended')
    await until(() => replica.command('EXISTS', 'dist-lock:queue:{lock:contended}'))
    // The leader cannot announce the promotion while it is denied INFO.
    await replica.command('ACL', 'SETUSER', 'default', '-info')

    await beginFailover()
    await until(async () => (await replica.command('ROLE').catch(() => []))[0] === 'master')
    const stop = keepAcquiring(locks)
    assert.equal(await held.release(), true)
    await replica.command('ACL', 'SETUSER', 'default', '+info')
    await group.switchedFrom(primary)

    await assertAllStored(await group.primary(leader), await stop())
    const { key, id } = await waiting
    assert.equal(await replica.command('HGET', key, 'id'), id)
  })

  test('that aborts only delays grants, while renewals and releases continue', async (t) => {
    const { primary, replica, locks, published, beginFailover } = await setUp(t)
    const renewed = await locks.acquire('renewed', { ttl: 1800, autoExtend: true })
    const held = await locks.acquire('held')
    await refusePromotion(replica)

    await beginFailover()
    const single = locks.request('free', { ifAvailable: true }, (lock) => lock !== null)
    const impatient = locks.acquire('impatient', { timeout: 100 })

    await assert.rejects(impatient, {
      code: 'ERR_LOCK_UNREACHABLE',
      message: /^(?!.*failoverSettleTime).*Sentinel/,
    })
    assert.equal(await held.release(), true)
    assert.equal(await single, true)
    await published('-failover-abort-slave-timeout')
    assert.equal(renewed.state, 'held')
    assert.equal(await primary.command('HGET', renewed.key, 'id'), renewed.id)
  })

  test('delays a single try that is behind another call for the same name', async (t) => {
    const { replica, locks, beginFailover } = await setUp(t)
    await refusePromotion(replica)

    await beginFailover()
    const calls = [locks.acquire('job', { timeout: 60_000 }), locks.acquire('job', { timeout: 0 })]

    const [first, second] = await Promise.all(calls)
    assert.equal(first.state, 'held')
    assert.equal(second, false)
  })

  test('whose leader dies after the promotion leaves the process on the old primary', async (t) => {
    const { leader, primary, replica, locks, beginFailover } = await setUp(t)
    await replica.command('ACL', 'SETUSER', 'default', '-info')
    const stop = keepAcquiring(locks)

    await beginFailover()
    await leader.stop()

    await until(async () => (await replica.command('ROLE').catch(() => []))[0] === 'master')
    const later = await locks.acquire('later')
    await assertAllStored(primary, [later, ...(await stop())])
  })

  test('is followed without permission for +elected-leader', async (t) => {
    const permissions =
      '+sentinel|get-master-addr-by-name +subscribe resetchannels &+promoted-slave &+switch-master'
    const { group, locks } = await setUp(t, { permissions })

    const primary = await group.failover()

    await assertAllStored(primary, [await locks.acquire('after')])
  })
})
