'use strict'

// A service uses one client for its locks and its data. While a server is down, the locks that do
// not need that server must keep being granted.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const Redis = require('ioredis-5')
const { startCluster } = require('../support/cluster.js')
const { managerFor } = require('../support/manager.js')
const { startRedis } = require('../support/redis.js')
const { startSentinels } = require('../support/sentinels.js')

/** They take a few seconds, or a hundred if each release waits for a second. */
const GRANTS = 100
const TIME_LIMIT = 25_000

const FAULTS = { hung: (server) => server.pause(), killed: (server) => server.stop() }
const ignore = () => {}

async function connected(t, client) {
  t.after(() => client.disconnect())
  await client.on('error', ignore).ping()
  return client
}

/** Takes one lock repeatedly, while other requests keep reading and writing `key`. */
async function assertProgress(locks, { name = 'stock', work, client, key = 'page' }) {
  const useCache = () => Promise.all([client.get(key), client.set(key, 'text')]).catch(ignore)
  const traffic = setInterval(useCache, 50)
  const deadline = performance.now() + TIME_LIMIT
  let grants = 0
  try {
    for (; grants < GRANTS && performance.now() < deadline; grants++) {
      useCache()
      await locks.request(name, work)
    }
  } finally {
    clearInterval(traffic)
  }
  assert.equal(grants, GRANTS)
}

describe('locks keep being granted', () => {
  for (const [fault, inject] of Object.entries(FAULTS)) {
    test(`on a healthy shard of a Cluster with a ${fault} shard`, async (t) => {
      const cluster = await startCluster(t, { nodeTimeout: 120_000 })
      const [healthy, faulty] = cluster.primaries
      const [name] = await cluster.namesOn([healthy])
      const [orders, key] = await cluster.namesOn([healthy, faulty], '')
      const client = await connected(t, new Redis.Cluster(cluster.source.cluster))
      const locks = managerFor(t, client)
      await locks.request(name, () => client.get(key))

      await inject(faulty)

      await assertProgress(locks, { name, client, key, work: () => client.incr(orders) })
    })

    test(`by Redlock with a ${fault} server`, async (t) => {
      const servers = await Promise.all([1, 2, 3].map(() => startRedis(t)))
      const clients = await Promise.all(servers.map(({ url }) => connected(t, new Redis(url))))
      const locks = managerFor(t, clients)
      await locks.request('stock', ignore)

      await inject(servers[2])

      await assertProgress(locks, { client: clients[2], work: () => clients[0].incr('orders') })
    })
  }

  test('after Sentinel replaces a hung primary to which the client stays connected', async (t) => {
    const group = await startSentinels(t, { downAfter: 2000 })
    const client = await connected(t, new Redis({ sentinels: group.addresses, name: group.name }))
    const locks = managerFor(t, client, { connectTimeout: 5000 })
    await locks.request('stock', ignore)
    const primary = await group.primary()

    await primary.pause()
    await group.switchedFrom(primary)

    await assertProgress(locks, { client, work: ignore })
  })
})
