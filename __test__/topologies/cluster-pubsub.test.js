'use strict'

// A Redis Cluster with one node whose messages do not reach a process.

const assert = require('node:assert/strict')
const { after, before, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const { startCluster } = require('../support/cluster.js')
const { eventually } = require('../support/outcome.js')

let cluster
const starting = startCluster({ after })
before(async () => (cluster = await starting))

/** A manager that has subscribed to all nodes, and the name of a lock on the one that then lets it subscribe no more. */
async function deafTo(node, username) {
  const rights = ['on', '>secret', '~*', '&*', '+@all']
  for (const one of cluster.primaries) await one.command('ACL', 'SETUSER', username, ...rights)
  const locks = distLock({ ...cluster.source, username, password: 'secret' })
  await locks.info()
  await node.command('ACL', 'SETUSER', username, '-subscribe')
  await node.command('CLIENT', 'KILL', 'USER', username)
  await eventually(async () => (await node.command('ACL', 'LOG')).length > 0, 'it is refused')
  const [name] = await cluster.namesOn([node])
  return { locks, name }
}

test('a waiter is told that its lock there is taken, and gets it once it is free', async () => {
  const { locks, name } = await deafTo(cluster.primaries[0], 'ada')
  const lock = await locks.acquire(name)

  assert.equal(await locks.acquire(name, { timeout: 1500 }), false)

  const polling = locks.acquire(name)
  await lock.release()
  assert.equal(await (await polling).release(), true)
})

test('it has its turn though others queue there all the time', async () => {
  const { locks, name } = await deafTo(cluster.primaries[1], 'bob')
  const others = distLock(cluster.source)
  let turns = 0
  let goesOn = true
  const takeTurns = async () => {
    while (goesOn) await others.request(name, () => sleep(20).then(() => (turns += 1)))
  }
  const busy = [takeTurns(), takeTurns(), takeTurns()]
  await eventually(() => turns > 0, 'they take turns')

  const lock = await locks.acquire(name, { timeout: 20_000 }).finally(() => (goesOn = false))

  assert.ok(lock)
  await lock.release()
  await Promise.all(busy)
})
