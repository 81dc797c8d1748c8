'use strict'

// `SENTINEL FAILOVER` with healthy servers. The replica detaches up to a second before the sentinels
// announce it, and loses what the old primary grants in between. `maintenance.test.js` covers the usual case.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const { managerFor } = require('../support/manager.js')
const { prepareFailover, refusePromotion } = require('../support/sentinel-failover.js')
const { startSentinels, until } = require('../support/sentinels.js')

/** Starts a deployment in which only a command starts a failover, and a manager that follows it. */
async function setUp(t, { options, permissions } = {}) {
  const group = await startSentinels(t, { downAfter: 60_000 })
  const source = { sentinels: group.addresses, name: group.name }
  if (permissions) {
    for (const sentinel of group.sentinels) {
      await sentinel.command('ACL', 'SETUSER', 'locks', 'on', '>pw', ...permissions.split(' '))
    }
    Object.assign(source, { sentinelUsername: 'locks', sentinelPassword: 'pw' })
  }
  const locks = managerFor(t, source, { ttl: 60_000, ...options })
  await (await locks.acquire('warm-up')).release()
  const channels = permissions?.match(/&/g).length
  return { locks, ...(await prepareFailover(group, { channels })) }
}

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
    await until(async () => (await replica.command('ROLE').catch(() => []))[0] === 'master')
    await leader.stop()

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
