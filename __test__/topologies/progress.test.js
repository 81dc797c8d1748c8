'use strict'

// A service uses one client for its locks and its data, and releases without awaiting its writes.
// During a fault and after it, the locks that do not need the faulty server must keep being granted,
// and the writes to healthy servers must stay inside their locks.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const Redis = require('ioredis-5')
const { startCluster } = require('../support/cluster.js')
const { managerFor } = require('../support/manager.js')
const { eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { startRedis } = require('../support/redis.js')
const { startSentinels } = require('../support/sentinels.js')

/** They take a few seconds, or a hundred if each release waits for a second. */
const GRANTS = 100
const TIME_LIMIT = 25_000

const FAULTS = {
  hung: { inject: (server) => server.pause(), repair: (server) => server.resume() },
  killed: { inject: (server) => server.stop(), repair: (server) => server.start() },
}
const ignore = () => {}

async function connected(t, client) {
  t.after(() => client.disconnect())
  await client.on('error', ignore).ping()
  return client
}

/** Issues a script that reaches Redis 5 ms late, and resolves with whether `lock` was still held then. */
function lateWrite(client, { key, id }, connection = client) {
  const { stream } = connection
  stream.cork()
  setTimeout(() => stream.uncork(), 5)
  const script = "redis.call('SET', KEYS[2], 1) return redis.call('HGET', KEYS[1], 'id')"
  return client.eval(script, 2, key, `{${key}}:data`).then((holder) => holder === id)
}

/**
 * Takes one lock repeatedly and writes under it, while other requests keep reading and writing `key`.
 * `write(lock)` resolves with whether it ran inside the lock.
 */
async function assertProgress(locks, { name = 'stock', write, client, key = 'page' }) {
  const useCache = () => Promise.all([client.get(key), client.set(key, 'text')]).catch(ignore)
  const traffic = setInterval(useCache, 50)
  const deadline = performance.now() + TIME_LIMIT
  const writes = []
  try {
    while (writes.length < GRANTS && performance.now() < deadline) {
      useCache()
      const lock = await locks.acquire(name)
      writes.push(write(lock))
      await lock.release()
    }
  } finally {
    clearInterval(traffic)
  }
  const inside = (await Promise.all(writes)).filter(Boolean).length
  assert.deepEqual({ grants: writes.length, inside }, { grants: GRANTS, inside: GRANTS })
}

describe('locks keep being granted, and cover their writes', () => {
  for (const [fault, { inject, repair }] of Object.entries(FAULTS)) {
    test(`on a healthy shard of a Cluster with a ${fault} shard`, async (t) => {
      const cluster = await startCluster(t, { nodeTimeout: 120_000 })
      const [healthy, faulty] = cluster.primaries
      const [name] = await cluster.namesOn([healthy])
      const [key] = await cluster.namesOn([faulty], '')
      const client = await connected(t, new Redis.Cluster(cluster.source.cluster))
      const locks = managerFor(t, client)
      await locks.request(name, () => Promise.all([client.get(key), client.type(`lock:${name}`)]))
      const connection = client.nodes().find(({ options }) => options.port === healthy.port)
      const service = { name, client, key, write: (lock) => lateWrite(client, lock, connection) }

      await inject(faulty)
      await assertProgress(locks, service)

      await repair(faulty)
      await assertProgress(locks, service)
    })

    test(`by Redlock with a ${fault} server`, async (t) => {
      const servers = await Promise.all([1, 2, 3].map(() => startRedis(t)))
      const clients = await Promise.all(servers.map(({ url }) => connected(t, new Redis(url))))
      const locks = managerFor(t, clients)
      await locks.request('stock', ignore)
      const service = { client: clients[2], write: (lock) => lateWrite(clients[0], lock) }

      await inject(servers[2])
      await assertProgress(locks, service)

      await repair(servers[2])
      await assertProgress(locks, service)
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
    // No write through this client can be ordered until it reconnects.
    await assertProgress(locks, { client, write: () => true })

    await primary.stop()
    await client.ping()
    await assertProgress(locks, { client, write: (lock) => lateWrite(client, lock) })
  })

  test('after an outage that outlasts connectTimeout, while the client still reconnects', async (t) => {
    const proxy = await startProxy(t, await startRedis(t))
    const client = await connected(t, new Redis(proxy.url, { retryStrategy: () => 4500 }))
    const locks = managerFor(t, client, { connectTimeout: 3000 })
    const interrupted = await locks.acquire('interrupted')

    proxy.hangUp()
    await eventually(() => client.status === 'reconnecting', 'the client is offline')
    client.get('page')
    await interrupted.release()

    await assertProgress(locks, { client, write: (lock) => lateWrite(client, lock) })
  })
})
