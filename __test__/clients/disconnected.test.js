'use strict'

// A client that loses its connection and does not reconnect leaves its managers open. Only the program closes them.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../..')
const { clientKinds, openIoredisCluster } = require('../support/clients.js')
const { startCluster } = require('../support/cluster.js')
const { eventually } = require('../support/outcome.js')
const { freePort, sharedRedis } = require('../support/redis.js')

const redis = sharedRedis()
const RENEWED = { ttl: 1500, autoExtend: true }

/** For each family of clients: how to create one that never reconnects, and whether it has given up. */
const FAMILIES = [
  {
    names: /^io/,
    create: (Redis, address) => new Redis({ ...address, retryStrategy: () => null }),
    hasGivenUp: (client) => client.status === 'end',
  },
  {
    names: /^redis-[23]/,
    create: ({ createClient }, address) => createClient({ ...address, retry_strategy: () => {} }),
    hasGivenUp: (client) => client.closing,
  },
  {
    names: /^redis-[456]/,
    create: ({ createClient }, address) =>
      createClient({ socket: { ...address, reconnectStrategy: false } }),
    hasGivenUp: (client) => !client.isOpen,
  },
]

/** A client that has given up may throw or reject when it is closed. */
async function closeQuietly(close, client) {
  try {
    await close(client)
  } catch {}
}

for (const kind of clientKinds) {
  const family = FAMILIES.find(({ names }) => names.test(kind.name))
  if (!family) continue

  function create(t, port = redis.port) {
    const module = require(kind.name)
    const client = family.create(module.Redis ?? module, { host: redis.host, port })
    t.after(() => closeQuietly(kind.close, client))
    return client.on('error', () => {})
  }

  async function disconnect(client) {
    await redis.command('CLIENT', 'KILL', 'ID', await kind.command(client, 'client', 'id'))
    await eventually(() => family.hasGivenUp(client), 'the client gives up')
  }

  test(`${kind.name}: locks, waiters and new calls survive a client that gives up`, async (t) => {
    const client = create(t)
    await kind.ready(client)
    const locks = distLock(client)
    const lock = await locks.acquire(kind.name, RENEWED)
    const waiter = locks.request(kind.name, () => 'granted')

    await disconnect(client)

    assert.equal((await locks.getAcquiredLock(kind.name)).id, lock.id)
    await redis.renewed(lock.key)
    assert.equal(await lock.release(), true)
    assert.equal(await waiter, 'granted')
  })

  test(`${kind.name}: closing a client that has given up stops renewal and closes the manager`, async (t) => {
    const closeBy = async ([way, close]) => {
      const client = create(t)
      await kind.ready(client)
      const locks = distLock(client)
      const lock = await locks.acquire(`${kind.name} ${way}`, RENEWED)
      await disconnect(client)
      assert.ok(await locks.getAcquiredLock(lock.resource))

      await closeQuietly(close, client)

      await eventually(async () => !(await redis.command('EXISTS', lock.key)), `${way}: it expires`)
      await assert.rejects(locks.acquire('other'), { code: 'ERR_LOCK_CLOSED' }, way)
    }
    await Promise.all(Object.entries(kind.closers).map(closeBy))
  })

  test(`${kind.name}: a client that never connected and gave up is an outage, not a close`, async (t) => {
    const client = create(t, await freePort())
    const locks = distLock(client, { connectTimeout: 100 })
    if (kind.has('lazy')) await assert.rejects(client.connect())
    await eventually(() => family.hasGivenUp(client), 'the client gives up')

    await assert.rejects(locks.acquire('a'), { code: 'ERR_LOCK_UNREACHABLE' })
  })

  if (/^redis-[23]/.test(kind.name)) continue

  test(`${kind.name}: a client that gave up and reconnected can be closed through a previously bound method`, async (t) => {
    const client = create(t)
    const close = client.disconnect.bind(client)
    await kind.ready(client)
    const locks = distLock(client)
    await disconnect(client)
    await client.connect()
    const ended = new Promise((resolve) => client.once('end', resolve))

    await Promise.all([close(), ended])

    await assert.rejects(locks.acquire('a'), { code: 'ERR_LOCK_CLOSED' })
  })
}

test('a Sentinel client that gives up looking for the primary is an outage, not a close', async (t) => {
  const sentinels = [{ host: redis.host, port: await freePort() }]
  const options = { sentinels, name: 'primary', sentinelRetryStrategy: () => null }
  const client = new (require('ioredis-5'))(options)
  t.after(() => client.disconnect())
  const locks = distLock(client, { connectTimeout: 100 })
  await eventually(() => client.status === 'end', 'the client gives up')

  await assert.rejects(locks.acquire('a'), { code: 'ERR_LOCK_UNREACHABLE' })
})

test('a Cluster client that gives up leaves the manager open until it is closed', async (t) => {
  const cluster = await startCluster(t)
  for (const { name } of clientKinds.filter(({ name }) => name.startsWith('io'))) {
    const client = openIoredisCluster(t, name, cluster.source.cluster, {
      clusterRetryStrategy: () => null,
    })
    const locks = distLock(client)
    await eventually(() => client.status === 'ready', `${name} connects`)

    for (const node of client.nodes()) node.disconnect()
    await eventually(() => client.status === 'end', `${name} gives up`)

    assert.equal(await locks.request(name, () => 'granted'), 'granted')
    client.disconnect()
    await assert.rejects(locks.acquire(name), { code: 'ERR_LOCK_CLOSED' })
  }
})
