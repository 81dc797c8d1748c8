'use strict'

// Valkey 9 has several databases in a Cluster. Locks are in database 0 unless the settings name another.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { promisify } = require('node:util')
const { address } = require('../../lib/config/address.js')
const { toSource } = require('../../lib/config/source.js')
const { openIoredisCluster } = require('../support/clients.js')
const { startCluster } = require('../support/cluster.js')
const { managerFor } = require('../support/manager.js')
const { startRedis } = require('../support/redis.js')

const NODES = [{ host: '127.0.0.1', port: 1 }]

function ioredisCluster(t, nodes, redisOptions) {
  return openIoredisCluster(t, 'ioredis-5', nodes, { lazyConnect: true, redisOptions })
}

async function hasClusterDatabases(t) {
  const redis = await startRedis(t)
  return (await redis.command('CONFIG', 'GET', 'cluster-databases')).length > 0
}

test('the database of a Cluster client is not used, and is named in one warning', (t) => {
  const warn = t.mock.method(process, 'emitWarning', () => {})
  const rootNodes = [{ socket: NODES[0] }]
  const sources = {
    3: ioredisCluster(t, NODES, { db: 3 }),
    4: ioredisCluster(t, ['redis://127.0.0.1:1/4']),
    5: require('redis-5').createCluster({ rootNodes, defaults: { database: 5 } }),
    6: { rootNodes, defaults: { database: 6 } },
    7: { cluster: [{ ...NODES[0], db: 7 }] },
  }
  for (const [db, source] of Object.entries(sources)) {
    warn.mock.resetCalls()

    assert.equal(toSource(source).settings().db, 0)
    toSource(source)

    assert.equal(warn.mock.callCount(), 1, db)
    const [message, { code }] = warn.mock.calls[0].arguments
    assert.equal(code, 'DIST_LOCK_CLUSTER_DATABASE')
    assert.match(message, new RegExp(`\\b${db}\\b`))
  }
})

test('`db` selects the database of a Cluster, without a warning', (t) => {
  const warn = t.mock.method(process, 'emitWarning', () => {})
  const dbOf = (source) => toSource(source).settings().db

  assert.equal(dbOf({ cluster: NODES, db: 8 }), 8)
  assert.equal(dbOf({ rootNodes: [{ socket: NODES[0] }], defaults: { database: 8 }, db: 8 }), 8)
  assert.equal(dbOf({ cluster: ['redis://127.0.0.1:1/8'], db: 0 }), 0)
  assert.equal(dbOf(ioredisCluster(t, NODES)), 0)
  const url = 'redis+cluster://127.0.0.1:1/8'
  assert.equal(address(toSource(url).settings()), url)
  assert.equal(warn.mock.callCount(), 0)
})

test('locks in the database of a Cluster exclude those of version 2, on every node', async (t) => {
  if (!(await hasClusterDatabases(t))) return t.skip('this needs Valkey 9')
  const cluster = await startCluster(t, { args: ['--cluster-databases', 16] })
  const old = require('dist-lock-2')(ioredisCluster(t, cluster.source.cluster, { db: 3 }))
  const locks = managerFor(t, { ...cluster.source, db: 3 })
  const inZero = managerFor(t, cluster.source)

  for (const name of await cluster.namesOn(cluster.primaries)) {
    const held = await promisify(old.acquire)(name, 'old')
    assert.equal(await locks.acquire(name, { timeout: 0 }), false)
    assert.ok(await inZero.acquire(name, { timeout: 0 }))

    const waiter = locks.acquire(name)
    await promisify(held.release)()
    assert.equal((await waiter).id, (await promisify(old.getAcquiredLock)(name)).id)
  }
})

test('locking fails if the Cluster does not have the database', async (t) => {
  const cluster = await startCluster(t)
  const locks = managerFor(t, { ...cluster.source, db: 3 }, { connectTimeout: 1000 })

  await assert.rejects(locks.acquire('a'), { code: 'ERR_LOCK_REDIS', message: /SELECT|DB index/ })
  assert.deepEqual(await cluster.lockKeys(), [])
})
