'use strict'

// A client that is reconnecting will still send its queue, so a release gives it the full wait.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { describe, test } = require('node:test')
const { toSource } = require('../../lib/config/source.js')
const { clientKinds, openIoredisCluster } = require('../support/clients.js')
const { startCluster } = require('../support/cluster.js')
const { managerFor } = require('../support/manager.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis()

describe('after a full wait, only a ready connection is skipped', { concurrency: true }, () => {
  for (const kind of clientKinds.filter(({ name }) => !/^redis-[4-6]/.test(name))) {
    test(kind.name, async (t) => {
      const proxy = await startProxy(t, redis)
      const client = kind.open(t, { host: proxy.host, port: proxy.port })
      await kind.ready(client)
      const source = toSource(client)
      proxy.mode = 'blackhole'
      client.set('x', 'new', () => {})
      await source.pendingReplies(1000)
      // Silence is counted from just after a wait starts, so the first wait can fall short.
      await source.pendingReplies(1000)
      assert.equal(source.pendingReplies(1000), undefined)

      proxy.hangUp()
      await once(proxy, 'connection')
      client.set('y', 'new', () => {})
      const startedAt = performance.now()

      assert.equal(source.pendingReplies(900), undefined)
      await source.pendingReplies(1000)
      assert.ok(performance.now() - startedAt >= 1000)
    })
  }
})

test('a release waits for an offline Cluster client', { concurrency: true }, async (t) => {
  const cluster = await startCluster(t)
  const node = await cluster.ownerOf('x')

  async function run(t, name, isSent) {
    const settings = { clusterRetryStrategy: () => 2500 }
    const client = openIoredisCluster(t, name, cluster.source.cluster, settings)
    const key = `{x}${t.name}`
    await client.on('error', () => {}).del(key)
    const lock = await managerFor(t, client, { connectTimeout: 600_000 }).acquire(key)
    const writeAndRelease = () => {
      client.set(key, 'new')
      return lock.release()
    }
    const { stream } = client.nodes().find(({ options }) => options.port === node.port)
    stream.cork()
    const early = isSent && writeAndRelease()
    // The client goes offline only if all connections close before a slot refresh replaces one.
    for (const one of client.nodes()) {
      if (one.stream) one.stream.destroy()
      else one.disconnect()
    }
    await new Promise((resolve) => client.once('reconnecting', resolve))

    assert.equal(await (early || writeAndRelease()), true)

    assert.equal(await node.command('GET', key), 'new')
  }

  const kinds = clientKinds.filter(({ name }) => name.startsWith('io'))
  await Promise.all(
    kinds.flatMap(({ name }) => [
      t.test(`${name}: a new write`, (t) => run(t, name, false)),
      t.test(`${name}: a write that is resent`, (t) => run(t, name, true)),
    ]),
  )
})
