'use strict'

// One workload runs through each kind of planned maintenance. Safety, progress, order, results and
// traffic are checked in the same run, because a fix for one of them can break another.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { open } = require('../support/backends.js')
const { startCluster } = require('../support/cluster.js')
const { managerFor } = require('../support/manager.js')
const { eventually } = require('../support/outcome.js')
const { range } = require('../support/queue.js')
const { prepareFailover, refusePromotion } = require('../support/sentinel-failover.js')
const { startSentinels } = require('../support/sentinels.js')
const { deferred } = require('../support/web-locks.js')
const { Workload, capacityOf } = require('../support/workload.js')

/** Half of the default TTL, so a call that has to wait for an expiry misses it. */
const MAX_RECOVERY_TIME = 15_000
/** This includes retries, handshakes and replication. The script alone has about 75 KB. */
const MAX_BYTES_PER_CALL = 10_000
/** Order and results are exempt from the start of a reconnect until this long after its end. */
const AFTER_RECONNECT = 1000
/** Once writes have been paused for this long, a call that times out cannot know that its lock is busy. */
const MAX_SILENCE = 1000

const isPrimary = async (server) => (await server.command('ROLE').catch(() => []))[0] === 'master'

/**
 * The workload runs for `duration` ms between `begin` and `end`. These are the exceptions:
 *
 * - `reconnects`: the connections move to another server during `end`. If that first pauses writes, it
 *   resolves with `pausedUntil`, before which no connection has moved.
 * - `findInFlight`: resolves with the calls that were in flight during `begin`, and so may lose their order.
 *   It also receives the holders that release their locks after `begin`.
 * - `reorders`: waiting calls may lose their order.
 * - In every event, lists may be reordered, and so may shares that can hold a lock together.
 */
const EVENTS = [
  {
    name: 'SENTINEL FAILOVER',
    deploy: deploySentinel,
    duration: 700,
    reconnects: true,
    async begin({ replica, beginFailover }) {
      // The leader cannot announce the promotion while it is denied INFO.
      await replica.command('ACL', 'SETUSER', 'default', '-info')
      await beginFailover()
      await eventually(() => isPrimary(replica), 'the promotion')
    },
    // A paused call sends nothing. A call that was sent before the pause can reach the old primary too late to be
    // replicated, and then queues again on the new one, behind the paused calls.
    async findInFlight({ primary, replica, ownersOn }, calls) {
      const [received, replicated] = await Promise.all([primary, replica].map(ownersOn))
      return calls.filter(({ owner }) => received.has(owner) && !replicated.has(owner))
    },
    async end({ group, primary, replica }) {
      await replica.command('ACL', 'SETUSER', 'default', '+info')
      await group.switchedFrom(primary)
    },
  },
  {
    name: 'an aborted SENTINEL FAILOVER',
    deploy: deploySentinel,
    duration: 1000,
    begin: ({ replica, beginFailover }) => refusePromotion(replica).then(beginFailover),
    // This pause lasts as long as a provisional grant. So a handoff early in the pause can expire before its waiter
    // may confirm it, and that waiter queues again.
    async findInFlight({ managers }, calls, holders) {
      await eventually(() => holders.every(({ result }) => result), 'the releases')
      const { held } = await managers[0].query()
      return calls.filter(
        (call) => !call.startedAt && held.some(({ owner }) => owner === call.owner),
      )
    },
    end: ({ published }) => published('-failover-abort-slave-timeout'),
  },
  {
    name: 'CLUSTER FAILOVER',
    deploy: (t) => deployCluster(t, { replicas: 1 }),
    duration: 300,
    reconnects: true,
    async end({ cluster, primary }) {
      const replica = cluster.standby[cluster.primaries.indexOf(primary)]
      let pausedUntil = performance.now()
      await replica.command('CLUSTER', 'FAILOVER')
      await eventually(async () => {
        const checkedAt = performance.now()
        if (await isPrimary(replica)) return true
        pausedUntil = checkedAt
      }, 'the promotion')
      // The old primary holds back replies until it has saved its new role, which a busy disk delays by seconds.
      await eventually(async () => !(await isPrimary(primary)), 'the demotion')
      return { pausedUntil }
    },
  },
  {
    name: 'a slot migration that takes seconds',
    deploy: (t) => deployCluster(t, { spare: 1 }),
    duration: 3500,
    reorders: true,
    begin: ({ cluster, keyPrefix }) => cluster.beginMove(keyPrefix, cluster.spares[0]),
    end: (_, move) => move.moveKeys().then(move.end),
  },
]

/** Two managers that are like two processes, and are connected. */
async function connect(t, source) {
  const { locks, other, keyPrefix } = open(t, { source, connectTimeout: 30_000 })
  const managers = [locks, other]
  await Promise.all(managers.map((manager) => manager.request('warm-up', () => {})))
  return { managers, keyPrefix }
}

async function deploySentinel(t) {
  const group = await startSentinels(t, { downAfter: 60_000 })
  const clients = await connect(t, group.url)
  const failover = await prepareFailover(group, { processes: 2 })
  const ownersOn = async ({ url }) => {
    const { held, pending } = await managerFor(t, url, { keyPrefix: clients.keyPrefix }).query()
    return new Set([...held, ...pending].map(({ owner }) => owner))
  }
  return { ...clients, ...failover, ownersOn, servers: group.servers }
}

async function deployCluster(t, options) {
  const cluster = await startCluster(t, { nodeTimeout: 5000, ...options })
  // A primary votes only for a node that it knows as a replica, which it learns by gossip.
  for (const node of cluster.primaries) {
    const replicas = async () => (await node.command('CLUSTER', 'NODES')).split('slave').length - 1
    await eventually(async () => (await replicas()) === cluster.standby.length, 'the gossip')
  }
  const clients = await connect(t, cluster.source)
  const primary = await cluster.ownerOf(clients.keyPrefix)
  return { ...clients, cluster, primary, servers: cluster.nodes }
}

async function bytesReceived({ servers }) {
  const texts = await Promise.all(servers.map((server) => server.command('INFO', 'stats')))
  return texts.reduce((sum, text) => sum + Number(/total_net_input_bytes:(\d+)/.exec(text)[1]), 0)
}

/** Queues calls behind a renewed lock. Their timeouts end one by one, before, in and after the event. */
async function queueBehindLongJob(workload, { managers }) {
  const job = workload.request(0, 'import', { ttl: 10_000 }, workload.untilStopped)
  await eventually(() => job.startedAt, 'the long job')
  const kinds = [
    ['import', {}],
    ['import', { mode: 'shared' }],
    [['import', 'index'], {}],
    [['import', 'index'], { inTurn: true }],
    ['import', { ttl: 3000 }],
  ]
  const waiters = range(60).map((number) => {
    const [names, options] = kinds[number % kinds.length]
    return workload.request(number % 2, names, { ...options, timeout: 1500 + 80 * number })
  })
  const queued = async () => (await managers[0].query({ name: 'import' })).pending.length
  const isWaiting = ({ result }) => !result
  await eventually(async () => (await queued()) >= waiters.filter(isWaiting).length, 'the waiters')
  await eventually(() => waiters[0].result, 'the first timeout')
  return waiters
}

/** Runs the workload through `event`, and then stops it. */
async function runThrough(event, deployment, workload) {
  const keepCalling = (duration) => {
    const end = performance.now() + duration
    return eventually(() => workload.calls.at(-1).calledAt >= end, 'more calls')
  }
  // This job ends within its minHold, when the replica no longer receives the release.
  const begun = deferred()
  workload.request(0, 'scheduled', { minHold: 7000 }, () => begun.promise)
  const waiters = await queueBehindLongJob(workload, deployment)
  workload.request(1, 'scheduled')
  // These locks have waiters when the event begins, and are released during it.
  const holders = ['mutex', 'document'].map((name) =>
    workload.request(0, name, {}, () => begun.promise),
  )
  await eventually(() => holders.every(({ startedAt }) => startedAt), 'the holders')
  workload.endWarmUp()
  await keepCalling(200)

  const state = await event.begin?.(deployment)
  begun.open()
  const [inFlight = []] = await Promise.all([
    event.findInFlight?.(deployment, [...workload.calls], holders),
    keepCalling(event.duration),
  ])
  const from = performance.now()
  const { pausedUntil = from } = (await event.end(deployment, state)) ?? {}
  const until = performance.now() + AFTER_RECONNECT

  await keepCalling(2 * AFTER_RECONNECT)
  await eventually(() => waiters.every(({ result }) => result), 'the last timeout')
  workload.stop()
  const isExempt = (time) => event.reconnects && time >= from && time <= until
  const mayFail = ({ calledAt, options, settledAt, result }) => {
    // A busy machine settles a call long after its timeout has ended.
    const endsAfter = (start) => settledAt >= start && calledAt + options.timeout <= until
    const isInPause = result.startsWith('ERR_LOCK_UNKNOWN') && endsAfter(from + MAX_SILENCE)
    return event.reconnects && (endsAfter(pausedUntil) || isInPause)
  }
  return { waiters, inFlight, isExempt, mayFail }
}

/** The single-name calls that started before an earlier call of their manager for that name. */
function overtaking(calls) {
  const overtakes = (call, earlier) =>
    call.manager === earlier.manager &&
    call.names === earlier.names &&
    [call, earlier].some((one) => capacityOf(one) === 1) &&
    call.startedAt < earlier.startedAt
  return calls.filter((call, at) => calls.slice(0, at).some((earlier) => overtakes(call, earlier)))
}

function assertNone(calls) {
  const describe = ({ names, options, result }) => `${names} ${JSON.stringify(options)}: ${result}`
  assert.equal(
    calls.length,
    0,
    `${calls.length} calls:\n${[...new Set(calls.map(describe))].join('\n')}`,
  )
}

for (const event of EVENTS) {
  test(`through ${event.name}`, async (t) => {
    const deployment = await event.deploy(t)
    const bytesBefore = await bytesReceived(deployment)
    const workload = new Workload(deployment.managers)
    t.after(() => workload.stop())

    const { waiters, inFlight, isExempt, mayFail } = await runThrough(event, deployment, workload)

    const { calls } = workload
    await t.test('every name is granted again long before its TTL', async () => {
      const pending = () => calls.filter(({ result }) => !result)
      await eventually(() => pending().length === 0, 'all calls', MAX_RECOVERY_TIME).catch(() => {})
      assertNone(pending())
    })
    await t.test('no holders overlap, no lock is lost, and no call without a timeout fails', () => {
      assert.deepEqual(workload.violations, [])
      assertNone(
        calls.filter(({ options, result = 'done' }) => !options.timeout && result !== 'done'),
      )
    })
    if (!event.reorders) {
      await t.test("a process's calls for one name start in call order", () => {
        const ordered = calls.filter((call) => !inFlight.includes(call) && !isExempt(call.calledAt))
        assertNone(overtaking(ordered))
      })
    }
    await t.test('a queued call whose wait ends on a held lock reports "busy"', () => {
      assertNone(waiters.filter((call) => call.result !== 'busy' && !mayFail(call)))
    })
    await t.test('the traffic per call is bounded', async () => {
      const bytes = ((await bytesReceived(deployment)) - bytesBefore) / calls.length
      assert.ok(bytes <= MAX_BYTES_PER_CALL, `${Math.round(bytes)} bytes per call`)
    })
  })
}
