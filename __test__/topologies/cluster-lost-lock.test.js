'use strict'

// A Redis Cluster in which a replica takes over that does not know a lock of its primary.

const assert = require('node:assert/strict')
const { after, before, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const { startCluster } = require('../support/cluster.js')
const { eventually } = require('../support/outcome.js')

const TTL = 60_000

let cluster
const args = ['--cluster-replica-validity-factor', 0] // However long it was cut off.
const starting = startCluster({ after }, { replicas: 1, nodeTimeout: 1500, args })
before(async () => (cluster = await starting))

/** From now on, the replica hears of nothing. */
async function cutOff(primary, replica) {
  await replica.command('CONFIG', 'SET', 'masteruser', 'nobody', 'masterauth', 'nothing')
  await primary.command('CLIENT', 'KILL', 'TYPE', 'replica')
  const isDown = async () => /master_link_status:down/.test(await replica.command('INFO'))
  await eventually(isDown, 'cut off')
}

/** Until all nodes know, some may still say that nothing has changed. */
function takesOver(replica) {
  const failed = [0, 1, 2].map(pair).find((pair) => pair.includes(replica))
  const others = [...cluster.primaries, ...cluster.standby].filter(
    (node) => node === replica || !failed.includes(node),
  )
  const knows = async (node) => {
    const slots = await node.command('CLUSTER', 'SLOTS').catch(() => undefined)
    return slots?.some(([, , [, port]]) => port === replica.port) ?? 'it is stopped'
  }
  const all = async () => (await Promise.all(others.map(knows))).every(Boolean)
  return eventually(all, 'it took over')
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
  test(`a holder that calls nothing hears that its lock is lost when the primary ${what}`, async (t) => {
    const [primary, replica] = what === 'dies' ? pair(0) : pair(1)
    const [one, other] = cluster.twoManagers({ ttl: TTL })
    const [name] = await cluster.namesOn([primary])
    await cutOff(primary, replica)
    const lock = await one.acquire(name)

    await fail(primary, t)
    await replica.command('CLUSTER', 'FAILOVER', 'TAKEOVER')
    await takesOver(replica)
    const next = await other.acquire(name)

    await eventually(() => lock.state === 'lost', 'told')
    assert.equal(lock.remaining, 0)
    assert.equal(await next.release(), true)
  })
}

test('what a primary grants that wakes up after it was replaced does not count', async () => {
  const [primary, replica] = pair(2)
  const managers = cluster.twoManagers({ ttl: TTL, commandTimeout: TTL })
  const [name] = await cluster.namesOn([primary])
  for (const locks of managers) await (await locks.acquire(name)).release()
  await primary.pause()
  // Both ask the old primary, which carries that out when it wakes up, and then the new one.
  const calls = managers.map((locks) => locks.acquire(name))
  await replica.command('CLUSTER', 'FAILOVER', 'TAKEOVER')
  await takesOver(replica)
  // An answer that comes sooner is believed.
  await sleep(100)

  primary.resume()
  const queue = `dist-lock:queue:{lock:${name}}`
  const waits = eventually(() => replica.command('ZCOUNT', queue, 0, '+inf'), 'one waits')
  await Promise.race([waits, Promise.all(calls).then(() => assert.fail('two have it'))])

  assert.equal(await (await Promise.race(calls)).release(), true)
  const locks = await Promise.all(calls)
  assert.deepEqual((await Promise.all(locks.map((lock) => lock.release()))).sort(), [false, true])
})

test('what a primary that hangs was asked is asked of the replica that took over', async (t) => {
  // Another test may have swapped them.
  const replica = await eventually(() => replicaOf(pair(2)), 'one replicates')
  const primary = pair(2).find((node) => node !== replica)
  const [locks] = cluster.twoManagers({ ttl: TTL, commandTimeout: TTL, connectTimeout: TTL })
  const [name] = await cluster.namesOn([primary])
  const lock = await locks.acquire(name)
  // WAIT covers what its own connection wrote, and all before.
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

test('a node that still lets read while its Cluster is down counts as down, so that another is looked for', async (t) => {
  const args = ['--cluster-allow-reads-when-down', 'yes']
  const cluster = await startCluster(t, { args })
  const [node] = cluster.primaries
  const [name] = await cluster.namesOn([node])
  const lock = await distLock(cluster.source, { connectTimeout: 1000 }).acquire(name)

  await node.command('CLUSTER', 'DELSLOTS', 1)

  await eventually(async () => /state:fail/.test(await node.command('CLUSTER', 'INFO')), 'down')
  await assert.rejects(lock.extend(5000), { redisCode: 'CLUSTERDOWN' })
})
