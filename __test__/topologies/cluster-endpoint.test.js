'use strict'

// A single endpoint in front of a whole Cluster, as managed services offer: a script's keys must share a hash
// slot, and the nodes are hidden.

const assert = require('node:assert/strict')
const { after, before, describe, test } = require('node:test')
const distLock = require('../..')
const { startClusterEndpoint } = require('../support/cluster-endpoint.js')
const { startCluster } = require('../support/cluster.js')
const { startGateway } = require('../support/gateway.js')
const { eventually } = require('../support/outcome.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const ALL_SLOTS = ['CLUSTER', 'ADDSLOTSRANGE', 0, 16383]

/** Waits until a lock has `count` waiters. */
function pending(locks, name, count) {
  const areThere = async () => {
    const { pending } = await locks.query()
    return pending.filter((waiter) => waiter.name === name).length === count
  }
  return eventually(areThere, `${count} wait for ${name}`)
}

/** Awaits a lock, records `name` in `order`, and releases the lock. */
async function takeTurn(order, name, waiting) {
  const lock = await waiting
  order.push(name)
  await lock.release()
}

describe('in front of one node', () => {
  let address
  const node = sharedRedis({ cluster: true })
  // Since Node 26, an `after` hook registered inside `before` runs as soon as `before` ends.
  const cleanups = []
  after(() => Promise.all(cleanups.map((end) => end())))
  before(async () => {
    await node.started
    await node.command(...ALL_SLOTS)
    const isReady = async () => /state:ok/.test(await node.command('CLUSTER', 'INFO'))
    await eventually(isReady, 'the Cluster is ready')
    address = await startClusterEndpoint({ after: (end) => cleanups.push(end) }, [node])
  })

  /** Managers with connections of their own, as in several processes. */
  const managers = (count) =>
    Array.from({ length: count }, (_, number) =>
      distLock(address.url, { connectTimeout: 9000 + number }),
    )

  test('a gateway timeout in a later handshake does not discard what is known about the endpoint', async (t) => {
    let [probes, isReconnect] = [0, false]
    // Only probe.lua looks for this Redis error.
    const isProbe = ([name, script]) => name === 'EVAL' && script.includes('non deterministic')
    const gateway = await startGateway(t, node, (command) =>
      isReconnect && isProbe(command) && probes++ === 0 ? 'ERR timeout' : undefined,
    )
    const locks = distLock(gateway.url)
    await (await locks.acquire('timeout')).release()
    isReconnect = true
    await node.command('CLIENT', 'KILL', 'TYPE', 'normal')

    assert.equal(await locks.request('timeout', () => 'held'), 'held')
    assert.ok(probes > 0)
  })

  test('a list in turn causes no reconnect, in one hash slot or across several', async (t) => {
    const gateway = await startGateway(t, node, () => {})
    const locks = distLock(gateway.url, { ttl: 3_600_000 })
    await locks.request('connects', () => {})
    const handshakes = () => gateway.seen.filter((name) => name === 'CLIENT').length
    const before = handshakes()

    for (const tag of ['', '{rows}']) {
      const names = ['x', 'y', 'z'].map((name) => tag + name)
      assert.equal(await locks.request(names, { inTurn: true }, (all) => all.state), 'held')
    }

    assert.ok(before > 0)
    assert.equal(handshakes(), before)
  })

  test('processes are served in FIFO order', async () => {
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

  test('shared locks, permits, steal and forceRelease work', async () => {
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

  test('an atomic multi-lock needs a common hash tag, and the error explains that', async () => {
    const [locks] = managers(1)

    const tagged = await locks.acquire(['{e}1', '{e}2'])
    assert.equal(await tagged.release(), true)
    await assert.rejects(locks.acquire(['f', 'g']), {
      code: 'ERR_LOCK_CROSS_SLOT',
      message: /\{tag\}/,
    })
    const inTurn = await locks.acquire(['f', 'g'], { inTurn: true })
    assert.equal(await inTurn.release(), true)
  })

  test('the endpoint and the Cluster behind it share one queue', async () => {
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

  test('a differently worded cross-slot error is recognised', async (t) => {
    const customError = '-ERR eval/evalsha command keys must be in same slot\r\n'
    const rewrite = (refusal) => (refusal.startsWith('-CROSSSLOT') ? customError : refusal)
    const other = await startClusterEndpoint(t, [node], rewrite)

    assert.deepEqual(await distLock(other.url).info(), { mode: 'queue' })
  })
})

test('locks are mutually exclusive on every node behind the endpoint', async (t) => {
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

for (const [mode, user] of Object.entries({
  'queue mode': '',
  'polling mode': 'classic',
})) {
  test(`in ${mode}, a reply from another node is not mistaken for a failover`, async (t) => {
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

    // The endpoint routes keyless commands to the first node.
    nodes.reverse()
    // Waiting opens the Pub/Sub connection, whose handshake now reaches another node.
    assert.equal(await locks.acquire('a', { timeout: 1000 }), false)
    const names = Array.from({ length: 100 }, (_, at) => `many-${at}`)
    await Promise.all(names.map((name) => locks.acquire(name)))

    assert.ok(await locks.acquire('b', { timeout: 0 }))
  })
}

test('the connection stays open while one node is paused and the others respond', async (t) => {
  const cluster = await startCluster(t)
  const names = await cluster.namesOn(cluster.primaries)
  const address = await startClusterEndpoint(t, cluster.primaries)
  const locks = distLock(address.url, { commandTimeout: 20_000 })

  // A health check that always went to the same node would misjudge at least one of these two.
  for (const at of [1, 2]) {
    // Fast replies reset the adaptive timeout, which a slow reply has raised.
    for (let read = 0; read < 3; read++) await locks.getAcquiredLock(names[0])
    await cluster.primaries[at].command('CLIENT', 'PAUSE', 1200)
    assert.ok(await locks.acquire(names[at]))
    assert.equal(address.closedConnections(`lock:${names[at]}`), 0)
  }
})

test('a manager that connects before slots are assigned works once they are', async (t) => {
  const node = await startRedis(t, { cluster: true })
  const locks = distLock(node.url)
  await assert.rejects(locks.acquire('early', { timeout: 300 }))

  await node.command(...ALL_SLOTS)

  assert.equal(await (await locks.acquire('late')).release(), true)
})
