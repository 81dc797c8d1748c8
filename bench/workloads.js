'use strict'

// What is measured, and for which contenders. All durations are in milliseconds.

const assert = require('node:assert/strict')
const { setTimeout: sleep } = require('node:timers/promises')
const { now } = require('./clock.js')
const { listOf, measureFleet, newName, skewedName } = require('./fleet.js')
const { measureHttp } = require('./http.js')
const { jainIndex } = require('./statistics.js')

/**
 * @typedef {object} Workload
 * @property {string} title
 * @property {string[]} contenders
 * @property {number} rounds
 * @property {Figure[]} figures
 * @property {(session: object, seed: number) => Promise<Record<string, number>>} measure one contender, once
 * @property {(session: object) => Promise<unknown>} [warmUp] runs once in new processes
 * @property {boolean} [reusesProcesses] a contender's processes serve all rounds, instead of one
 * @property {number} [processes] per contender
 * @property {'redlock' | 'cluster'} [topology] of three servers, instead of one
 * @property {import('./worker.js').Usage} [usage]
 * @property {number} [delay] per request
 * @property {string[]} [nodeFlags]
 *
 * @typedef {object} Figure
 * @property {string} key in the result of `measure`
 * @property {string} unit
 * @property {'more' | 'less' | 'yes'} better
 * @property {string} [peer] the baseline in its table: the results are multiples of this contender's
 * @property {boolean} [isMean] shown as the mean of the rounds, because a median would hide rare events
 * @property {number} [cutOffAt] the timeout cuts it off if this percentage of the calls gives up
 * @property {string} [chartTitle] the chart shows it under this title
 */

/** V8 is still compiling during the first 2,000 locks or so, with every library. */
const WARM_UP = 1000
const DURATION = 500

const OTHERS = ['version-2', 'redlock', 'redis-semaphore']
const RENEWING = ['redlock-using', 'redis-semaphore-refresh']

const THROUGHPUT = { key: 'rate', unit: 'locks/s', better: 'more', peer: 'version-2' }
const LATENCY = { key: 'latency', unit: 'median ms', better: 'less', peer: 'version-2' }
const GRANTS = { key: 'rate', unit: 'grants/s', better: 'more', peer: 'version-2' }
const COST = { better: 'less', peer: 'version-2' }
const REQUESTS = { ...THROUGHPUT, unit: 'requests/s' }
const REDIS_CPU = { ...COST, key: 'redisCpu', unit: 'µs of Redis CPU per request' }
/** The fastest library that also renews its locks. */
const SEMAPHORE = { peer: 'redis-semaphore-refresh' }
const FAIRNESS = { key: 'jain', unit: 'Jain index', better: 'more' }

/** For many concurrent calls, whose commands dist-lock batches too. */
const PIPELINED = { isAutoPipelined: true }

/** @type {Record<string, Workload>} */
const WORKLOADS = {
  http: {
    title: 'Web server',
    contenders: [
      'acquire',
      'request-signal',
      'version-2',
      ...RENEWING,
      'redis-semaphore-unpipelined',
    ],
    figures: [
      { ...REQUESTS, ...SEMAPHORE, chartTitle: 'A web server takes a lock per request' },
      { ...COST, ...SEMAPHORE, key: 'loopCpu', unit: 'µs of event loop CPU per request' },
      { ...COST, ...SEMAPHORE, key: 'cpu', unit: 'µs of process CPU per request' },
      { ...REDIS_CPU, ...SEMAPHORE },
      { key: 'scripts', unit: 'scripts per lock', better: 'less' },
    ],
    ...webServer(),
  },
  'http-drop-in': {
    title: 'Version 2 program',
    ...versus('drop-in', 'version-2-ioredis', { writes: true }),
  },
  'http-list': {
    title: 'Web server, two names',
    ...versus('request-signal', 'redlock-using', { isList: true }),
  },
  'http-permits-5': {
    title: 'Web server, 5 permits of a new name',
    ...versus('request-signal', 'redis-semaphore-refresh', { permits: 5 }),
  },
  'http-permits-1000': {
    title: 'Web server, 1,000 permits of one name',
    ...versus('request-signal', 'redis-semaphore-refresh', { permits: 1000, isOneName: true }),
  },
  'http-permits-20': {
    title: 'Web server, 20 permits of one name, always full',
    ...versus('request-signal', 'redis-semaphore-refresh', { permits: 20, isOneName: true }),
  },
  'http-redlock': {
    title: 'Web server, Redlock on three servers',
    ...versus('request-signal', 'redis-semaphore-refresh'),
    contenders: ['request-signal', ...RENEWING],
    topology: 'redlock',
  },
  'http-cluster': {
    title: 'Cluster of three primaries',
    ...versus('request-signal', 'version-2-ioredis'),
    topology: 'cluster',
  },
  service: {
    title: 'Light load',
    contenders: ['acquire', 'request-signal', 'version-2', ...RENEWING],
    figures: [
      { ...LATENCY, unit: 'ms until the work starts' },
      { ...COST, key: 'cpu', unit: 'µs of CPU per lock' },
    ],
    rounds: 7,
    reusesProcesses: true,
    async warmUp({ workers: [worker] }) {
      // At the service's rate, V8 would take many seconds to finish compiling.
      await worker.run('uncontended', { inFlight: 2, duration: WARM_UP })
      await worker.run('service', { count: 2 * WARM_UP, holdFor: 20 })
    },
    measure: ({ workers: [worker] }) => worker.run('service', { count: DURATION, holdFor: 20 }),
  },
  fleet: {
    title: 'Eight processes, one name',
    contenders: ['request-signal', 'version-2', ...RENEWING],
    ...fleet(
      { rate: 60, holdFor: 10, names: () => 'bench:0' },
      { ...SEMAPHORE, chartTitle: 'Eight processes share a busy lock' },
    ),
  },
  'fleet-list': {
    title: 'Eight processes, 20 new names',
    contenders: ['request-signal', 'redlock-using'],
    ...fleet(
      { rate: 50, holdFor: 10, names: listOf(20, newName) },
      { peer: 'redlock-using' },
      { inTurn: true },
    ),
  },
  'fleet-skewed': {
    title: 'Eight processes, 5 of 1,000 names',
    contenders: ['request-signal', 'redlock-using'],
    ...fleet(
      { rate: 60, holdFor: 10, names: listOf(5, skewedName) },
      { peer: 'redlock-using' },
      { inTurn: true },
    ),
  },
  'fleet-permits': {
    title: 'Eight processes, 10 permits',
    contenders: ['request-signal', 'redis-semaphore-refresh'],
    ...fleet({ rate: 170, holdFor: 50, names: () => 'bench:0' }, SEMAPHORE, { permits: 10 }),
  },
  'request-1000': {
    title: 'With renewal',
    contenders: ['request-signal', 'version-2', ...RENEWING, 'bare'],
    figures: [THROUGHPUT],
    ...uncontended(1000),
    usage: PIPELINED,
  },
  'acquire-1000': {
    title: 'Without renewal',
    contenders: ['acquire', ...OTHERS, 'ioredis-lock', 'redlock-universal', 'bare'],
    figures: [THROUGHPUT],
    ...uncontended(1000),
    usage: PIPELINED,
  },
  latency: {
    title: 'On loopback',
    contenders: ['acquire', 'request', ...OTHERS, 'ioredis-lock', 'bare'],
    figures: [LATENCY],
    ...uncontended(1),
  },
  'latency-delayed': {
    title: 'With 0.4 ms of delay',
    contenders: ['acquire', 'request', ...OTHERS, 'ioredis-lock', 'bare'],
    figures: [LATENCY],
    ...uncontended(1),
    delay: 0.4,
    async warmUp({ workers: [worker] }) {
      // With the delay, a single caller would take too few locks to warm up.
      await worker.run('uncontended', { inFlight: 50, duration: WARM_UP / 2 })
      await worker.run('uncontended', { inFlight: 1, duration: WARM_UP })
    },
  },
  'waiters-10': {
    title: '10 waiters',
    contenders: ['acquire', ...OTHERS, 'ioredis-lock'],
    figures: [GRANTS, FAIRNESS],
    ...contended(10),
  },
  'waiters-1000': {
    title: '1,000 waiters',
    contenders: ['acquire', ...OTHERS, 'redlock-universal'],
    figures: [GRANTS, FAIRNESS],
    ...contended(1000),
  },
  'processes-8': {
    title: '8 processes on one lock',
    contenders: ['acquire', ...OTHERS, 'ioredis-lock'],
    figures: [GRANTS, FAIRNESS, { ...COST, key: 'longestWait', unit: 'longest wait in ms' }],
    rounds: 5,
    processes: 8,
    measure: measureProcesses,
  },
  idle: {
    title: '1,000 idle waiters',
    contenders: ['acquire', ...OTHERS, 'simple-redis-mutex'],
    figures: [{ key: 'commands', unit: 'commands/s', better: 'less' }],
    rounds: 1,
    processes: 2,
    measure: measureIdleWaiters,
  },
  blocked: {
    title: 'Event loop blocked for 3 s',
    contenders: ['request', ...RENEWING],
    figures: [
      { key: 'isKept', unit: 'keeps the lock', better: 'yes' },
      { key: 'isReportedCorrectly', unit: 'reports its state correctly', better: 'yes' },
    ],
    rounds: 1,
    processes: 2,
    measure: measureBlockedEventLoop,
  },
  memory: {
    title: 'Memory at 10,000',
    contenders: ['acquire', 'request', ...OTHERS],
    figures: [
      { key: 'held', unit: 'bytes per held lock', better: 'less' },
      { key: 'waiter', unit: 'bytes per waiter', better: 'less' },
    ],
    rounds: 1,
    processes: 2,
    // A young generation that grows by tens of megabytes would hide what the locks take.
    nodeFlags: ['--expose-gc', '--max-semi-space-size=1'],
    measure: (session) => measureMemory(session, 10_000),
  },
}

/**
 * A server's rate depends on its process, so each round starts a new one.
 *
 * @param {import('./worker.js').Usage} [usage]
 */
function webServer(usage) {
  return {
    rounds: 5,
    usage: { ...PIPELINED, ...usage },
    warmUp: (session) => measureHttp(session, 2),
    measure: (session) => measureHttp(session, 1),
  }
}

/** The HTTP server with one of our contenders and with its peer. */
function versus(ours, peer, usage) {
  const figures = [
    { ...REQUESTS, peer },
    { ...REDIS_CPU, peer },
  ]
  return { contenders: [ours, peer], figures, ...webServer(usage) }
}

/**
 * Eight processes whose round trip to Redis takes about 1.5 ms, including the proxy's overhead.
 *
 * @param {import('./fleet.js').Load} load
 * @param {Partial<Figure>} waits   how the waits are shown
 * @param {import('./worker.js').Usage} [usage]
 */
function fleet(load, waits, usage) {
  return {
    figures: [
      { key: 'medianWait', unit: 'median wait in ms', better: 'less', ...waits },
      {
        key: 'tailWait',
        unit: '99th percentile wait in ms',
        better: 'less',
        cutOffAt: 1,
        ...waits,
      },
      { key: 'gaveUp', unit: '% of calls that give up', better: 'less', isMean: true },
    ],
    rounds: 3,
    reusesProcesses: true,
    processes: 8,
    delay: 1.1,
    usage: { ...usage, timeout: 2000 },
    warmUp: (session) => measureFleet(session, load, { seed: 0, duration: 2 * WARM_UP }),
    measure: (session, seed) => measureFleet(session, load, { seed, duration: 8000 }),
  }
}

function uncontended(inFlight) {
  return {
    rounds: 7,
    reusesProcesses: true,
    warmUp: ({ workers: [worker] }) => worker.run('uncontended', { inFlight, duration: WARM_UP }),
    measure: ({ workers: [worker] }) => worker.run('uncontended', { inFlight, duration: DURATION }),
  }
}

function contended(callers) {
  return {
    rounds: 5,
    measure: ({ workers: [worker] }) =>
      worker.run('contended', { callers, warmUp: WARM_UP, duration: DURATION }),
  }
}

async function measureProcesses({ workers }) {
  const seconds = 1
  const start = now() + WARM_UP
  const end = start + seconds * 1000
  const callsByProcess = await Promise.all(
    workers.map((worker) => worker.run('compete', { holdFor: 1, end })),
  )
  const calls = callsByProcess.flat()

  const grants = calls.filter((call) => call.granted).sort((a, b) => a.granted - b.granted)
  const isExclusive = grants.slice(1).every((call, index) => call.granted >= grants[index].released)
  assert.ok(isExclusive, 'two processes held the lock at once')

  const isMeasured = ({ granted }) => granted >= start && granted < end
  // A call that is still waiting counts with its wait so far.
  const waits = calls
    .filter((call) => isMeasured(call) || !call.granted)
    .map(({ started, granted = end }) => granted - started)
  return {
    rate: calls.filter(isMeasured).length / seconds,
    jain: jainIndex(callsByProcess.map((own) => own.filter(isMeasured).length)),
    longestWait: Math.max(...waits),
  }
}

async function measureIdleWaiters({ servers: [redis], workers: [holder, waiter] }) {
  await holder.run('hold', { count: 1 })
  await waiter.run('wait', { count: 1000, locks: 1 })
  await sleep(1500) // Midway between two of dist-lock's heartbeats, so that the count is stable.

  // INFO would also count the commands that scripts call.
  const seconds = 2
  const monitor = await redis.monitor()
  await sleep(seconds * 1000)
  const commands = (await monitor.lines()).filter((line) => !/^[\d.]+ \[\d+ lua\]/.test(line))
  assert.equal(await waiter.run('countHeld'), 0, 'a waiter got a lock that was held')
  return { commands: commands.length / seconds }
}

async function measureBlockedEventLoop({ workers: [holder, waiter] }) {
  await holder.run('hold', { count: 1, ttl: 1000 })
  await waiter.run('wait', { count: 1, locks: 1 })
  const isReportedHeld = await holder.run('block', { duration: 3000 })
  const isKept = (await waiter.run('countHeld')) === 0
  return { isKept: Number(isKept), isReportedCorrectly: Number(isReportedHeld === isKept) }
}

async function measureMemory({ workers }, count) {
  for (const worker of workers) {
    await worker.run('uncontended', { inFlight: 100, duration: WARM_UP / 2 })
  }
  const [holder, waiter] = workers

  const beforeHolding = await holder.run('memory')
  await holder.run('hold', { count })
  const held = ((await holder.run('memory')) - beforeHolding) / count

  const beforeWaiting = await waiter.run('memory')
  await waiter.run('wait', { count, locks: count / 10 })
  await sleep(1000 + count / 25) // Until all calls have reached the queue.
  const afterWaiting = await waiter.run('memory')
  assert.equal(await waiter.run('countHeld'), 0, 'a waiter got a lock that was held')
  return { held, waiter: (afterWaiting - beforeWaiting) / count }
}

module.exports = { WORKLOADS }
