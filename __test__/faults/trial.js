'use strict'

const { setTimeout: sleep } = require('node:timers/promises')
const { Random } = require('./random.js')
const { now } = require('./clock.js')
const { Contenders } = require('./contenders.js')
const { Election } = require('./election.js')
const { faultsOf } = require('./faults.js')
const { History, TIMING_SLACK } = require('./history.js')
const { topologies } = require('./topologies.js')

const OPTIONS = { connectTimeout: 6000, commandTimeout: 1000, nodeTimeout: 250 }
/** The longest interval between two heartbeats of a waiting process. */
const HEARTBEAT_INTERVAL = 1000
/** The longest backoff of `lead` between two campaigns. */
const MAX_BACKOFF = 5000
/** The trial fails if the processes have not acquired locks within this time. */
const STARTUP_TIMEOUT = 60_000

/**
 * Runs contending processes and a leader election on a topology while injecting faults, and returns the results.
 *
 * @param {{ after(fn: () => unknown): void }} t registers the cleanup of servers and processes
 * @param {object} plan
 * @param {string} plan.topology the topology's name
 * @param {number} plan.seconds how long faults are injected
 * @param {number} plan.seed reproduces the faults, but not the scheduling
 * @param {number} [plan.processes]
 * @param {number} [plan.ttl] the locks' TTL in milliseconds
 * @param {number} [plan.longHolds] the share of locks that are held for up to twice the TTL
 * @param {string[]} [plan.only] the names of the faults that may happen
 * @param {(event: object) => void} [plan.log] receives every event
 */
async function trial(t, plan) {
  const { topology: name, seconds, seed, processes = 4, ttl = 1500, longHolds = 0.005 } = plan
  const random = new Random(seed)
  const topology = await topologies[name](t)
  const history = new History(plan.log)
  const { source, names } = topology
  const options = { ...OPTIONS, ...topology.options }
  const data = { source, options, names, ttl, longHolds, workers: 3 }
  const contenders = new Contenders(history, random.fork(), data)
  t.after(() => contenders.kill())
  for (let number = 0; number < processes; number++) contenders.start()
  const election = new Election(random.fork(), { source, options, ttl }, plan.log)
  t.after(() => election.kill())
  await waitForFirstGrants(history, contenders)
  if (!(await election.hasLeaderWithin(STARTUP_TIMEOUT))) throw new Error('no leader was elected')

  // Once the servers are back, a dead holder's lock expires with its TTL and a heartbeat detects that.
  const limit = 2 * ttl + HEARTBEAT_INTERVAL + OPTIONS.commandTimeout + TIMING_SLACK
  const recover = async () => {
    // No lock can be granted while there is no primary or the sentinels are about to replace it.
    await topology.waitUntilHealthy?.()
    const [healed, checkpoint] = [now(), history.checkpoint]
    const recovery = () => history.recovery(names, healed, checkpoint)
    while (recovery() === Infinity && now() < healed + limit) await sleep(50)
    history.note('recovered', { after: recovery() })
    return recovery()
  }
  const hasLeader = async () => {
    if (await election.hasLeaderWithin(limit + MAX_BACKOFF)) return true
    if (!topology.waitUntilHealthy) return false
    // The fault may have set off a slow failover, which does not count against the limit.
    await topology.waitUntilHealthy()
    return election.hasLeaderWithin(limit + MAX_BACKOFF)
  }
  await topology.watch?.((more) => history.note('sentinel', more))
  const scene = { topology, contenders, election, history, random, seconds, only: plan.only }
  const { faults, recovery, leaderless } = await injectFaults(scene, recover, hasLeader)
  history.note('stop')
  const stopLimit = 2 * ttl + OPTIONS.connectTimeout + 2 * TIMING_SLACK
  const [stuck, leaders] = await Promise.all([contenders.stop(stopLimit), election.stop(stopLimit)])
  await sleep(2 * ttl)

  const overlaps = history.overlaps()
  const late = history.late()
  return {
    topology: name,
    seconds,
    seed,
    faults,
    calls: history.calls.length,
    grants: history.allHolds.length,
    outcomes: history.outcomes(),
    overlaps,
    lost: history.lost(),
    isAsynchronous: topology.isAsynchronous,
    tokenRegressions: history.tokenRegressions(),
    hung: [
      ...history.hung(),
      ...Array(stuck).fill('a process'),
      ...Array(leaders.stuck).fill('a candidate'),
    ],
    late,
    crashes: [...contenders.crashes, ...leaders.crashes],
    terms: leaders.terms,
    leaderOverlaps: leaders.overlaps,
    leaderless,
    left: await left(topology),
    recovery,
    recoversWithin: limit,
  }
}

/** The share of faults after which recovery is awaited and measured. */
const RECOVERY_CHECK_RATE = 0.3

/** Resolves once the processes have connected and acquired their first locks. */
async function waitForFirstGrants(history, contenders) {
  const end = now() + STARTUP_TIMEOUT
  while (history.holds.length < 20) {
    contenders.assertAlive()
    if (now() > end) throw new Error(`only ${history.holds.length} locks in ${STARTUP_TIMEOUT} ms`)
    await sleep(50)
  }
}

/**
 * Injects faults. Returns their counts by name, the longest recovery time, and the faults after which there
 * was no leader.
 */
async function injectFaults(scene, recover, hasLeader) {
  const { topology, contenders, election, history, random, seconds, only } = scene
  const end = now() + seconds * 1000
  const counts = {}
  const leaderless = []
  let recovery = 0
  while (now() < end) {
    const [name, fault] = random.oneOf(faultsOf(topology, only))
    counts[name] = (counts[name] ?? 0) + 1
    history.note('fault', { name })
    await fault({ topology, contenders, election, random: random.fork() })
    history.note('mended', { name })
    // Usually the next fault waits only for a leader, and hits contenders that are still recovering.
    const [isLed, recovered] = await Promise.all([
      hasLeader(),
      random.is(RECOVERY_CHECK_RATE) ? recover() : 0,
      sleep(random.between(50, 600)),
    ])
    if (!isLed) leaderless.push(name)
    recovery = Math.max(recovery, recovered)
  }
  return { faults: counts, recovery: Math.max(recovery, await recover()), leaderless }
}

/** Returns the remaining lock keys and any keys without a TTL. */
async function left({ nodes }) {
  const keys = await Promise.all(
    nodes.map(async ({ server }) => {
      const all = await server.command('KEYS', '*')
      const lasting = []
      for (const key of all) {
        // In a Cluster, only the key's primary replies to PTTL.
        const pttl = await server.command('PTTL', key).catch(() => 0)
        const isForever = pttl === -1
        if (isForever || key.startsWith('lock:')) lasting.push(key)
      }
      return lasting
    }),
  )
  return keys.flat()
}

/** Describes each violated guarantee. */
function violations(result) {
  const {
    overlaps,
    leaderOverlaps,
    leaderless,
    isAsynchronous,
    tokenRegressions,
    hung,
    late,
    crashes,
    left,
    recovery,
    recoversWithin,
  } = result
  const found = [
    ...tokenRegressions.map((pair) => `a token did not grow: ${JSON.stringify(pair)}`),
    ...hung.map((call) => `never ended: ${JSON.stringify(call)}`),
    ...late.map((call) => `ended too late: ${JSON.stringify(call)}`),
    ...crashes.map((errors) => `a process crashed: ${errors}`),
    ...left.map((key) => `left behind: ${key}`),
    ...leaderless.map((fault) => `no leader after this fault: ${fault}`),
  ]
  if (!isAsynchronous) {
    found.push(...overlaps.map((pair) => `two holders at once: ${JSON.stringify(pair)}`))
    found.push(...leaderOverlaps.map((pair) => `two leaders at once: ${JSON.stringify(pair)}`))
  }
  if (!(recovery <= recoversWithin)) found.push(`back after ${recovery} ms, not ${recoversWithin}`)
  return found
}

module.exports = { trial, violations }
