'use strict'

// One address in front of a whole Cluster, as managed services have it: scripts take keys of one slot only, and nobody
// sees the nodes.

const assert = require('node:assert/strict')
const { after, before, describe, test } = require('node:test')
const distLock = require('../..')
const { startClusterEndpoint } = require('../support/cluster-endpoint.js')
const { startCluster } = require('../support/cluster.js')
const { startGateway } = require('../support/gateway.js')
const { eventually } = require('../support/outcome.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const ALL_SLOTS = ['CLUSTER', 'ADDSLOTSRANGE', 0, 16383]

/** Waits until this many wait for a lock. */
function pending(locks, name, count) {
  const areThere = async () => {
    const { pending } = await locks.query()
    return pending.filter((waiter) => waiter.name === name).length === count
  }
  return eventually(areThere, `${count} wait for ${name}`)
}

/** Waits for a lock, and notes whose turn it is. */
async function takeTurn(order, name, waiting) {
  const lock = await waiting
  order.push(name)
  await lock.release()
}

describe('in front of one node', () => {
  let address
  const node = sharedRedis({ cluster: true })
  // Since Node 26, an `after` within `before` runs when that has ended.
  const ends = []
  after(() => Promise.all(ends.map((end) => end())))
  before(async () => {
    await node.started
    await node.command(...ALL_SLOTS)
    const isReady = async () => /state:ok/.test(await node.command('CLUSTER', 'INFO'))
    await eventually(isReady, 'the Cluster is ready')
    address = await startClusterEndpoint({ after: (end) => ends.push(end) }, [node])
  })

  /** Managers with connections of their own, as in several processes. */
  const managers = (count) =>
    Array.from({ length: count }, (_, number) =>
      distLock(address.url, { connectTimeout: 9000 + number }),
    )

  test("a gateway's timeout at a later greeting does not undo what is known of the address", async (t) => {
    let [probes, isLate] = [0, false]
    const isProbe = ([name, script]) => name === 'EVAL' && script.startsWith('-- Do what the steps')
    const gateway = await startGateway(t, node, (command) =>
      isLate && isProbe(command) && probes++ === 0 ? 'ERR timeout' : undefined,
    )
    const locks = distLock(gateway.url)
    await (await locks.acquire('timeout')).release()
    isLate = true
    await node.command('CLIENT', 'KILL', 'TYPE', 'normal')

    assert.equal(await locks.request('timeout', () => 'held'), 'held')
    assert.ok(probes > 0)
  })

  test('there is a queue, in which processes are served in order', async () => {
    const all = managers(3)
    const held = await all[0].acquire('a')
    assert.deepEqual(await all[0].info(), { mode: 'queue' })
    const order = []
    const turns = []
    for (const [number, locks] of all.entries()) {
      turns.push(takeTurn(order, number, locks.acquire('a')))
      await pending(locks, 'a', number + 1)
    }

    await held.release()

    await Promise.all(turns)
    assert.deepEqual(order, [0, 1, 2])
  })

  test('locks can be shared, have permits, be stolen and be freed by force', async () => {
    const [locks, others] = managers(2)
    const shared = await Promise.all(
      [locks, others].map((each) => each.acquire('b', { mode: 'shared' })),
    )
    assert.equal(await others.acquire('b', { timeout: 0 }), false)
    assert.deepEqual(await Promise.all(shared.map((lock) => lock.release())), [true, true])
    const permits = { permits: 2, timeout: 0 }
    assert.ok((await locks.acquire('c', permits)) && (await others.acquire('c', permits)))
    assert.equal(await locks.acquire('c', permits), false)
    const lost = await locks.acquire('d')

    assert.equal(await others.forceRelease('d'), true)
    assert.equal(await lost.release(), false)
    assert.equal(await others.request('d', { steal: true }, () => 'stolen'), 'stolen')
  })

  test('several locks at once need the same tag, and the error says so', async () => {
    const [locks] = managers(1)

    const tagged = await locks.acquire(['{e}1', '{e}2'])
    assert.equal(await tagged.release(), true)
    await assert.rejects(locks.acquire(['f', 'g']), {
      code: 'ERR_LOCK_CROSS_SLOT',
      message: /give their names the same \{tag\}/,
    })
    const inTurn = await locks.acquire(['f', 'g'], { inTurn: true })
    assert.equal(await inTurn.release(), true)
  })

  test('it is the same queue as that of the Cluster behind it', async () => {
    const [locks] = managers(1)
    const inCluster = distLock({ cluster: [{ host: node.host, port: node.port }] })
    const held = await inCluster.acquire('h')
    const waiting = locks.acquire('h', 'behind the address')
    await pending(inCluster, 'h', 1)

    await held.release()

    const lock = await waiting
    assert.ok(lock.fencingToken > held.fencingToken)
    await lock.release()
  })

  test('other words for keys in different slots are understood', async (t) => {
    const words = '-ERR eval/evalsha command keys must be in same slot\r\n'
    const say = (refusal) => (refusal.startsWith('-CROSSSLOT') ? words : refusal)
    const other = await startClusterEndpoint(t, [node], say)

    assert.deepEqual(await distLock(other.url).info(), { mode: 'queue' })
  })
})

test('in front of several nodes, locks exclude each other wherever they are', async (t) => {
  const cluster = await startCluster(t)
  const names = await cluster.namesOn(cluster.primaries)
  const address = await startClusterEndpoint(t, cluster.primaries)
  const managers = [1, 2, 3].map((number) =>
    distLock(address.url, { connectTimeout: 9000 + number, retryDelay: 5 }),
  )
  managers.push(distLock(cluster.source, { retryDelay: 5 }))
  const inside = new Map()
  let turns = 0
  const work = async (locks, name) => {
    for (let turn = 0; turn < 5; turn++) {
      const lock = await locks.acquire(name)
      inside.set(name, (inside.get(name) ?? 0) + 1)
      assert.equal(inside.get(name), 1, `two have ${name}`)
      await new Promise(setImmediate)
      inside.set(name, 0)
      turns++
      assert.equal(await lock.release(), true)
    }
  }

  await Promise.all(managers.flatMap((locks) => names.map((name) => work(locks, name))))

  assert.equal(turns, managers.length * names.length * 5)
  assert.deepEqual(await cluster.lockKeys(), [])
})

for (const [whose, user] of Object.entries({
  'a connection': '',
  'one without a queue': 'classic',
})) {
  test(`${whose} that another node answers has not met another server`, async (t) => {
    const cluster = await startCluster(t)
    const nodes = [...cluster.primaries]
    for (const node of nodes)
      await node.command('ACL', 'SETUSER', 'classic', 'on', '>secret', '~lock:*', '+@all')
    const { port } = await startClusterEndpoint(t, nodes)
    const settings = {
      host: '127.0.0.1',
      port,
      ...(user && { username: user, password: 'secret' }),
    }
    const locks = distLock(settings, { failoverSettleTime: 60_000 })
    await locks.acquire('a')

    // What has no key goes to the first of them.
    nodes.reverse()
    // Who waits does so over a connection of its own, and so do some of many.
    assert.equal(await locks.acquire('a', { timeout: 1000 }), false)
    const names = Array.from({ length: 100 }, (_, at) => `many-${at}`)
    await Promise.all(names.map((name) => locks.acquire(name)))

    assert.ok(await locks.acquire('b', { timeout: 0 }))
  })
}

test('a node that stands still is waited for, though the others answer', async (t) => {
  const cluster = await startCluster(t)
  const names = await cluster.namesOn(cluster.primaries)
  const address = await startClusterEndpoint(t, cluster.primaries)
  const locks = distLock(address.url, { commandTimeout: 20_000 })

  // Who always asks the same node whether it answers is wrong about one of these at least.
  for (const at of [1, 2]) {
    // After a slow answer, it would be more patient.
    for (let look = 0; look < 3; look++) await locks.getAcquiredLock(names[0])
    await cluster.primaries[at].command('CLIENT', 'PAUSE', 1200)
    assert.ok(await locks.acquire(names[at]))
    assert.equal(address.closedConnections(`lock:${names[at]}`), 0)
  }
})

test('who connects before the Cluster has its slots gets locks once it has', async (t) => {
  const node = await startRedis(t, { cluster: true })
  const locks = distLock(node.url)
  await assert.rejects(locks.acquire('early', { timeout: 300 }))

  await node.command(...ALL_SLOTS)

  assert.equal(await (await locks.acquire('late')).release(), true)
})
