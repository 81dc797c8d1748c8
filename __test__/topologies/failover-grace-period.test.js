'use strict'

// `failoverSettleTime` after a restart: which managers detect the restart, and which remember it.
//
// Known limits that do not affect safety:
// - The grace period starts when the process notices the change, which may be at its next call. Calls that
//   time out during it have the codes of an outage, and the first waiter may lose its position.
// - No acquire is sent during it, so its errors do not reveal a further outage.
// - Managers with the same value share what was seen at an address.
// - In a Cluster, a node that gains its first slot or loses its last also starts the grace period, and the
//   first call for a moved slot can take 300 ms longer.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../../index.js')
const { startCluster } = require('../support/cluster.js')
const { managerFor } = require('../support/manager.js')
const { eventually } = require('../support/outcome.js')
const { startRedis } = require('../support/redis.js')

test('a restart without data starts the grace period', async (t) => {
  const redis = await startRedis(t)
  const locks = distLock(redis.url, { failoverSettleTime: 1400 })
  await (await locks.acquire('a')).release()

  const started = performance.now()
  await redis.restart()
  const lock = await locks.acquire('b')

  assert.ok(performance.now() - started > 1400)
  assert.equal(lock.state, 'held')
})

for (const count of [1, 3]) {
  test(`errors name failoverSettleTime instead of an outage, on ${count} of ${count} servers`, async (t) => {
    const servers = await Promise.all(Array.from({ length: count }, () => startRedis(t)))
    const urls = servers.map(({ url }) => url)
    const locks = managerFor(t, urls, { failoverSettleTime: 600_000, connectTimeout: 3000 })
    await locks.request('a', () => {})
    await Promise.all(servers.map((server) => server.restart()))
    const request = (name, options) => locks.request(name, options, () => {})
    const calls = [
      request('a', { timeout: 2000 }),
      request('a', { timeout: 2500 }),
      request('b', { ifAvailable: true }),
      request(['c', 'd'], { timeout: 2000, inTurn: true }),
      ...(count > 1
        ? []
        : [request(['e', 'f'], { timeout: 2000 }), request('g', { steal: true, timeout: 2000 })]),
    ]

    for (const { code, message } of await Promise.all(calls.map((call) => call.catch(Object)))) {
      assert.match(code, /^ERR_LOCK_(UNREACHABLE|UNKNOWN)$/)
      assert.match(message, /failoverSettleTime/)
      assert.doesNotMatch(message, /cannot reach|no reply/)
    }
    assert.ok((await locks.info()).mode)
  })
}

for (const [where, start] of Object.entries({
  'a server': async (t) => {
    const redis = await startRedis(t)
    return { source: redis.url, name: 'a', restart: () => redis.restart() }
  },
  'a node of a Cluster': async (t) => {
    const cluster = await startCluster(t)
    const [node] = cluster.primaries
    const [name] = await cluster.namesOn([node])
    const restart = async () => {
      await node.command('CLUSTER', 'SAVECONFIG')
      await node.restart()
      await eventually(async () => /state:ok/.test(await node.command('CLUSTER', 'INFO')), 'is up')
    }
    return { source: cluster.source, name, restart }
  },
})) {
  test(`short-lived managers all detect that ${where} has restarted`, async (t) => {
    const { source, name, restart } = await start(t)
    const job = async (connectTimeout) => {
      const locks = distLock(source, { failoverSettleTime: 60_000, connectTimeout })
      try {
        return await (await locks.acquire(name, { timeout: 0 })).release()
      } finally {
        await locks.close()
      }
    }
    assert.equal(await job(3000), true)

    await restart()

    // Different options, so that the managers share no other state.
    for (const time of [1500, 1501]) await assert.rejects(job(time), { message: /grace period/ })
  })
}
