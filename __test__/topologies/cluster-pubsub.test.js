'use strict'

// A Redis Cluster in which a process cannot receive Pub/Sub messages from one node.

const assert = require('node:assert/strict')
const { after, before, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const { startCluster } = require('../support/cluster.js')
const { eventually } = require('../support/outcome.js')

let cluster
const starting = startCluster({ after })
before(async () => (cluster = await starting))

/** Subscribes a manager to all nodes, then revokes SUBSCRIBE on `node`. Also returns a lock name on that node. */
async function withoutPubSubOn(node, username) {
  const permissions = ['on', '>secret', '~*', '&*', '+@all']
  for (const one of cluster.primaries) await one.command('ACL', 'SETUSER', username, ...permissions)
  const locks = distLock({ ...cluster.source, username, password: 'secret' })
  await locks.info()
  await node.command('ACL', 'SETUSER', username, '-subscribe')
  await node.command('CLIENT', 'KILL', 'USER', username)
  await eventually(
    async () => (await node.command('ACL', 'LOG')).length > 0,
    'Redis logs the ACL denial',
  )
  const [name] = await cluster.namesOn([node])
  return { locks, name }
}

test('a waiter without Pub/Sub times out on a busy lock, and acquires it once it is released', async () => {
  const { locks, name } = await withoutPubSubOn(cluster.primaries[0], 'ada')
  const lock = await locks.acquire(name)

  assert.equal(await locks.acquire(name, { timeout: 1500 }), false)

  const polling = locks.acquire(name)
  await lock.release()
  assert.equal(await (await polling).release(), true)
})

test('a waiter without Pub/Sub is not starved by queued waiters', async () => {
  const { locks, name } = await withoutPubSubOn(cluster.primaries[1], 'bob')
  const others = distLock(cluster.source)
  let turns = 0
  let isRunning = true
  const takeTurns = async () => {
    while (isRunning) await others.request(name, () => sleep(20).then(() => (turns += 1)))
  }
  const busy = [takeTurns(), takeTurns(), takeTurns()]
  await eventually(() => turns > 0, 'they take turns')

  const lock = await locks.acquire(name, { timeout: 20_000 }).finally(() => (isRunning = false))

  assert.ok(lock)
  await lock.release()
  await Promise.all(busy)
})
