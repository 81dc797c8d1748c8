'use strict'

// A Redis Cluster whose primaries fail while locks are held and waited for.

const assert = require('node:assert/strict')
const { after, afterEach, before, test } = require('node:test')
const { cli } = require('../support/cli.js')
const { startCluster } = require('../support/cluster.js')
const { managerFor } = require('../support/manager.js')
const { TIMING_SLACK, eventually } = require('../support/outcome.js')
const { startRedis } = require('../support/redis.js')

let cluster
const starting = startCluster({ after }, { replicas: 1, nodeTimeout: 1500 })
before(async () => (cluster = await starting))

afterEach(async () => {
  const owners = await cluster.owners()
  // Some nodes may still consider the Cluster down after the test's own node has recovered.
  await cluster.settled('cluster_state:ok', owners)
  for (const node of owners) {
    assert.deepEqual(await node.lockKeys(), []) // Also asserts that all other keys expire.
  }
})

/** Acquires a lock with one manager and queues waiters from both. */
async function heldAndWaitedFor([one, other], name, waiters = 4) {
  const key = `lock:${name}`
  const held = await one.acquire(name)
  const node = await cluster.ownerOf(key, await cluster.owners())
  const tokens = [held.fencingToken]
  let inside = 0
  const waiting = Array.from({ length: waiters }, async (_, number) => {
    const lock = await (number % 2 ? one : other).acquire(name)
    assert.equal(inside++, 0, 'the lock has two holders')
    tokens.push(lock.fencingToken)
    // Long enough for a spurious second grant to arrive.
    await new Promise((resolve) => setTimeout(resolve, 20))
    inside--
    assert.equal(await lock.release(), true)
  })
  const queued = () => node.command('ZCOUNT', `dist-lock:queue:{${key}}`, 0, '+inf')
  await eventually(async () => (await queued()) === waiters, 'all in the queue')
  return { held, tokens, all: Promise.all(waiting) }
}

const grows = (tokens) => tokens.every((token, at) => at === 0 || token > tokens[at - 1])

test('holding, renewing and waiting continue on the replica after its primary crashes', async () => {
  const managers = cluster.twoManagers()
  const [name] = await cluster.namesOn([cluster.primaries[1]])
  const [other] = await cluster.namesOn([cluster.primaries[2]])
  // In the same slot.
  const sibling = `renewed{lock:${name}}`
  const renewed = await managers[0].acquire(sibling, {
    ttl: 10_000,
    autoExtend: true,
  })
  const { held, tokens, all } = await heldAndWaitedFor(managers, name)
  const standby = cluster.standby[1]
  // Unreplicated writes would be lost, which is not the subject of this test.
  await cluster.primaries[1].command('WAIT', 1, 5000)

  await cluster.primaries[1].stop()

  const during = await managers[0].acquire(other)
  assert.equal(await during.release(), true, 'locks of other nodes go on')
  await eventually(
    async () => (await standby.command('ROLE'))[0] === 'master',
    'the replica is promoted',
  )
  assert.equal(await held.extend(30000), true)
  assert.equal(await held.release(), true)
  await all
  assert.ok(grows(tokens), 'tokens')
  // The lock was suspect during the failover.
  await eventually(() => renewed.state === 'held', 'renewed again')
  assert.equal(await renewed.release(), true)
})

test('calls fail by their deadline while the Cluster is down, and work once it recovers', async () => {
  const [locks] = cluster.twoManagers()
  const [name] = await cluster.namesOn([cluster.primaries[2]])
  const held = await locks.acquire(name)
  const [primary, standby] = [cluster.primaries[2], cluster.standby[2]]
  await standby.stop()
  await primary.pause()

  const started = performance.now()
  const outcome = await locks.acquire(name, { timeout: 400 }).catch(({ code }) => code)
  const took = performance.now() - started
  assert.match(String(outcome), /^ERR_LOCK_(UNKNOWN|UNREACHABLE|REDIS)$/)
  assert.ok(took < 400 + TIMING_SLACK, `${took} ms`)
  primary.resume()

  assert.equal(await held.release(), true)
})

/** Longer than any test, so a call that waits for a hung node fails the test on any machine. */
const LONG_TIMEOUT = 3_600_000

/**
 * Starts a Cluster that stays up while a primary hangs. The shared one goes down after its short
 * node timeout, unless a replica takes over.
 */
const startTolerantCluster = (t) => startCluster(t, { nodeTimeout: LONG_TIMEOUT })

test('`run` starts its command immediately even if another node hangs', async (t) => {
  const cluster = await startTolerantCluster(t)
  const [node, , other] = cluster.primaries
  const [name] = await cluster.namesOn([node])
  const url = `redis+cluster://127.0.0.1:${node.port}`
  const options = ['--url', url, '--connect-timeout', `${LONG_TIMEOUT}ms`, '--wait', '0']
  await other.pause()

  const { code, stdout, stderr } = await cli(t, ['run', ...options, name, '--', 'echo', 'runs'])

  assert.deepEqual({ code, stdout, stderr }, { code: 0, stdout: 'runs\n', stderr: '' })
})

test('a multi-lock queued behind an earlier call is granted even if another node hangs', async (t) => {
  const cluster = await startTolerantCluster(t)
  const [node, , other] = cluster.primaries
  // Its connections to the other nodes have not yet detected the mode.
  const timeouts = { connectTimeout: LONG_TIMEOUT, commandTimeout: LONG_TIMEOUT }
  const locks = managerFor(t, cluster.source, timeouts)
  const tag = `{${await cluster.namesOn([node], '')}}`
  await (await locks.acquire(tag)).release()
  await other.pause()

  const earlier = locks.acquire(`${tag}a`).then((lock) => lock.release())
  const both = await locks.acquire([`${tag}a`, `${tag}b`], { timeout: 30_000 })

  assert.deepEqual([await earlier, await both.release()], [true, true])
})

test('info() finds the replica that replaced the only primary', async (t) => {
  const [old, next] = await Promise.all([0, 1].map(() => startRedis(t, { cluster: true })))
  const replyIncludes = (node, text, ...command) =>
    eventually(async () => (await node.command(...command).catch(String)).includes(text), text)
  await old.command('CLUSTER', 'ADDSLOTS', ...Array(16384).keys())
  await old.command('CLUSTER', 'MEET', next.host, next.port, next.busPort)
  await replyIncludes(next, 'OK', 'CLUSTER', 'REPLICATE', await old.command('CLUSTER', 'MYID'))
  await replyIncludes(old, 'state:ok', 'CLUSTER', 'INFO')
  await replyIncludes(next, 'state:ok', 'CLUSTER', 'INFO')
  const locks = managerFor(t, { cluster: [old.port, next.port] })
  await locks.getAcquiredLock('a')

  await old.stop()
  await next.command('CLUSTER', 'FAILOVER', 'TAKEOVER')

  assert.equal((await locks.info()).mode, 'queue')
})
