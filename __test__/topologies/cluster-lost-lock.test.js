'use strict'

// A Redis Cluster failover to a replica that is missing one of its primary's locks.

const assert = require('node:assert/strict')
const { after, before, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const { startCluster } = require('../support/cluster.js')
const { eventually } = require('../support/outcome.js')

const TTL = 60_000

let cluster
const args = ['--cluster-replica-validity-factor', 0] // Allows promotion however stale the replica is.
const starting = startCluster({ after }, { replicas: 1, nodeTimeout: 1500, args })
before(async () => (cluster = await starting))

/** Stops replication to `replica`. */
async function cutOff(primary, replica) {
  await replica.command('CONFIG', 'SET', 'masteruser', 'nobody', 'masterauth', 'nothing')
  await primary.command('CLIENT', 'KILL', 'TYPE', 'replica')
  const isDown = async () => /master_link_status:down/.test(await replica.command('INFO'))
  await eventually(isDown, 'cut off')
}

/** Waits until every node knows of the promotion. Until then, some still report the old topology. */
function waitForPromotion(replica) {
  const failed = [0, 1, 2].map(pair).find((pair) => pair.includes(replica))
  const others = [...cluster.primaries, ...cluster.standby].filter(
    (node) => node === replica || !failed.includes(node),
  )
  const knows = async (node) => {
    const slots = await node.command('CLUSTER', 'SLOTS').catch(() => undefined)
    return slots?.some(([, , [, port]]) => port === replica.port) ?? 'it is stopped'
  }
  const all = async () => (await Promise.all(others.map(knows))).every(Boolean)
  return eventually(all, 'the replica is promoted')
}

for (const [what, fail] of [
  ['dies', (primary) => primary.stop()],
  [
    'hangs',
    async (primary, t) => {
      t.after(() => primary.resume())
      await primary.pause()
    },
  ],
]) {
  test(`an idle holder detects that its lock is lost when the primary ${what}`, async (t) => {
    const [primary, replica] = what === 'dies' ? pair(0) : pair(1)
    const [one, other] = cluster.twoManagers({ ttl: TTL })
    const [name] = await cluster.namesOn([primary])
    await cutOff(primary, replica)
    const lock = await one.acquire(name)

    await fail(primary, t)
    await replica.command('CLUSTER', 'FAILOVER', 'TAKEOVER')
    await waitForPromotion(replica)
    const next = await other.acquire(name)

    await eventually(() => lock.state === 'lost', 'the lock is lost')
    assert.equal(lock.remaining, 0)
    assert.equal(await next.release(), true)
  })
}

test('a grant from a primary that resumes after it was replaced is discarded', async () => {
  const [primary, replica] = pair(2)
  const managers = cluster.twoManagers({ ttl: TTL, commandTimeout: TTL })
  const [name] = await cluster.namesOn([primary])
  for (const locks of managers) await (await locks.acquire(name)).release()
  await primary.pause()
  // Both requests go to the old primary, which executes them when it resumes, and then to the new one.
  const calls = managers.map((locks) => locks.acquire(name))
  await replica.command('CLUSTER', 'FAILOVER', 'TAKEOVER')
  await waitForPromotion(replica)
  // A faster reply would be trusted.
  await sleep(100)

  primary.resume()
  const queue = `dist-lock:queue:{lock:${name}}`
  const waits = eventually(
    () => replica.command('ZCOUNT', queue, 0, '+inf'),
    'one caller is queued',
  )
  await Promise.race([
    waits,
    Promise.all(calls).then(() => assert.fail('the lock has two holders')),
  ])

  assert.equal(await (await Promise.race(calls)).release(), true)
  const locks = await Promise.all(calls)
  assert.deepEqual((await Promise.all(locks.map((lock) => lock.release()))).sort(), [false, true])
})

test('a request to a hung primary is retried on the promoted replica', async (t) => {
  // Another test may have swapped them.
  const replica = await eventually(() => replicaOf(pair(2)), 'one replicates')
  const primary = pair(2).find((node) => node !== replica)
  const [locks] = cluster.twoManagers({ ttl: TTL, commandTimeout: TTL, connectTimeout: TTL })
  const [name] = await cluster.namesOn([primary])
  const lock = await locks.acquire(name)
  // WAIT covers the writes of its own connection, and all earlier ones.
  await primary.command('SET', `after{lock:${name}}`, '')
  assert.equal(await primary.command('WAIT', 1, 5000), 1)

  t.after(() => primary.resume())
  await primary.pause()

  assert.equal(await lock.extend(TTL), true)
  assert.equal(await lock.release(), true)
})

async function replicaOf(nodes) {
  for (const node of nodes) {
    if (/master_link_status:up/.test(await node.command('INFO'))) return node
  }
}

const pair = (number) => [cluster.primaries[number], cluster.standby[number]]

test('a node that allows reads while its Cluster is down is still treated as down', async (t) => {
  const args = ['--cluster-allow-reads-when-down', 'yes']
  const cluster = await startCluster(t, { args })
  const [node] = cluster.primaries
  const [name] = await cluster.namesOn([node])
  const lock = await distLock(cluster.source, { connectTimeout: 1000 }).acquire(name)

  await node.command('CLUSTER', 'DELSLOTS', 1)

  await eventually(async () => /state:fail/.test(await node.command('CLUSTER', 'INFO')), 'down')
  await assert.rejects(lock.extend(5000), { redisCode: 'CLUSTERDOWN' })
})
