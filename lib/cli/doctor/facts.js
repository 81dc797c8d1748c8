'use strict'

// Gathers the facts for `dist-lock doctor`: INFO fields, lock mode, latency and clock offset.

const { sanitize } = require('../../format/sanitize.js')
const { dispatch } = require('../../operations/dispatch.js')
const { Describe } = require('../../operations/inspections.js')
const { isServerUnavailable } = require('../errors.js')
const {
  LOCK_OPTIONS,
  anyName,
  countUnassignedSlots,
  lockOnEach,
  namesIn,
} = require('./test-locks.js')

/**
 * A measurement takes `count` samples, or fewer once `time` milliseconds have passed.
 *
 * @typedef {{ count: number, time: number }} SampleLimit
 */
const LATENCY_SAMPLES = { count: 200, time: 2000 }
const HANDOFF_SAMPLES = { count: 5, time: 1000 }

/** With fewer samples, a single stall would decide the median. */
const MIN_SAMPLES = 3

/** In milliseconds. Redis Cloud and Redis Enterprise truncate the time in INFO to whole seconds. */
const INFO_RESOLUTION = 1000

/**
 * The measurements and server information that the checks evaluate.
 *
 * @typedef {object} Facts
 * @property {Server[]} servers   the server, or the primaries of a Cluster
 * @property {{ mode: 'queue' | 'classic', reason?: string }} mode
 * @property {number} connecting   milliseconds until the first reply
 * @property {{ median: number, p99: number, samples: number }} latency   of an acquire and its release
 * @property {number} [handoff]   milliseconds from a release to the grant over another connection
 * @property {{ ahead: number, within: number }} [clock]   the clock offset and its error, in milliseconds
 * @property {string} [measuredOn]   the Cluster primary whose latency, handoff and clock those are
 * @property {number} [unassignedSlots]   the number of Cluster slots that locks need and no primary owns
 * @property {boolean} [isRedlockNode]   whether the server is one node of a Redlock quorum
 *
 * @typedef {object} Server
 * @property {string} [address]   in a Cluster
 * @property {number[]} [slots]   in a Cluster
 * @property {import('./test-locks.js').TestLock} [testLock]   in a Cluster
 * @property {Record<string, string>} [info]   the fields of INFO, if this user may run it
 * @property {string} [refusal]   the error reply to INFO
 * @property {string} [unreachable]   why the server did not reply
 */

/**
 * Gathers the facts.
 *
 * @param {import('../../api/manager.js').Manager} manager
 * @param {object} options
 * @param {import('../../api/manager.js').Manager} [options.other]   a manager with a separate connection, to measure handoffs
 * @param {number} [options.samples]   the exact number of latency samples
 * @param {import('./progress.js').Progress} [options.progress]
 * @param {import('../outage.js').Monitor} options.monitored
 * @returns {Promise<Facts>} rejects with a LockError if locks do not work on this server
 */
async function gather(manager, { other, samples, progress, monitored }) {
  const { locks } = manager
  const [began, started] = [Date.now(), performance.now()]
  const servers = await monitored(describe(manager))
  const connecting = performance.now() - started
  const isCluster = servers.some(({ slots }) => slots)
  // Without one of its primaries, a Cluster may refuse every lock for the whole connect timeout.
  if (isCluster && servers.every(canGrantLocks)) await monitored(testPrimaries(manager, servers))
  const unassignedSlots = isCluster ? countUnassignedSlots(manager, servers) : 0
  if (!servers.every(canGrantLocks) || unassignedSlots > 0)
    return { servers, connecting, unassignedSlots }

  const { address: measuredOn, info, testLock } = slowest(servers)
  const newName = testLock ? () => namesIn(manager, [testLock.slot])[0] : anyName
  const mode = await monitored(locks.info())
  if (mode.mode === 'classic') await assertOwnsAllSlots(locks)
  const limit = samples ? { count: samples, time: Infinity } : LATENCY_SAMPLES
  const { latency, clock: tokenClock } = await measure(locks, newName(), limit, {
    progress,
    monitored,
  })
  const clock = tokenClock && reconcile(tokenClock, infoClock(info, began, connecting))
  const hasHandoff = other && mode.mode === 'queue'
  const handoff = hasHandoff ? await measureHandoff(locks, other.locks, newName) : undefined
  return { servers, connecting, mode, latency, clock, handoff, measuredOn }
}

/**
 * Takes a test lock on the primaries of a Cluster. Rejects, as for a single server, if all of those
 * locks fail.
 *
 * @param {import('../../api/manager.js').Manager} manager
 * @param {Server[]} servers
 */
async function testPrimaries(manager, servers) {
  await lockOnEach(manager, servers)
  const tested = servers.filter(({ testLock }) => testLock)
  if (tested.length === 0 || tested.some(canGrantLocks)) return
  const { error } = tested[0].testLock
  if (tested.length === 1) error.message = `${sanitize(tested[0].address)}: ${error.message}`
  throw error
}

/** @param {Server[]} servers */
function slowest(servers) {
  const time = ({ testLock }) => testLock?.time ?? -1
  return servers.reduce((slowest, next) => (time(next) > time(slowest) ? next : slowest))
}

/** @returns {Promise<Server[]>} */
async function describe(manager) {
  try {
    const text = await dispatch(new Describe(manager, ''))
    return text === undefined ? [{}] : text.split(/^(?=# Primary )/m).map(readServer)
  } catch (error) {
    // A user that may lock need not be allowed to run INFO, and some proxies do not support it. Any
    // other problem surfaces with the first test lock.
    if (error.code !== 'ERR_LOCK_REDIS' || isServerUnavailable(error)) throw error
    return [{ refusal: error.message }]
  }
}

function readServer(text) {
  const address = /^# Primary (.+)/.exec(text)?.[1]
  const { refusal, silence: unreachable, slots, ...info } = fields(text)
  // Valkey calls this field `server_mode`.
  if (info.server_mode) info.redis_mode = info.server_mode
  const primary = address && { address, slots: slots.match(/\d+/g)?.map(Number) ?? [] }
  return refusal || unreachable ? { ...primary, refusal, unreachable } : { ...primary, info }
}

/** Whether this server can grant locks. If not, the `server`, `role` or `locks` check reports why. */
function canGrantLocks({
  unreachable,
  testLock,
  info: { role = 'master', redis_mode: kind } = {},
}) {
  return !unreachable && !testLock?.error && kind !== 'sentinel' && role === 'master'
}

/**
 * Detects a Cluster node that is used as a single server. It owns some hash slots, so one name
 * proves nothing. The probes are reads, which unlike acquires leave no key in a slot.
 */
async function assertOwnsAllSlots(locks) {
  const probe = () =>
    locks.getAcquiredLock(anyName()).catch((error) => {
      if (error.redisCode === 'MOVED') throw error
    })
  await Promise.all(Array.from({ length: 32 }, probe))
}

/** The fields of INFO by name. */
function fields(text) {
  const lines = text.split(/\r?\n/).filter((line) => /^\w+:/.test(line))
  return Object.fromEntries(lines.map((line) => [line.split(':', 1)[0], line.replace(/^\w+:/, '')]))
}

/**
 * Takes samples one after another, and returns them in ascending order.
 *
 * @param {SampleLimit} limit
 * @param {() => Promise<number>} takeOne
 */
async function sample({ count, time }, takeOne) {
  const end = performance.now() + time
  const samples = []
  while (samples.length < count && (samples.length < MIN_SAMPLES || performance.now() < end)) {
    samples.push(await takeOne())
  }
  return samples.sort((a, b) => a - b)
}

async function measure(locks, name, limit, { progress, monitored }) {
  let clock
  const lockOnce = async () => {
    const began = Date.now()
    const started = performance.now()
    const lock = await locks.acquire(name, LOCK_OPTIONS)
    const roundTrip = performance.now() - started
    await lock.release()
    clock = bestClockEstimate(clock, lock.fencingToken, began, roundTrip)
    return performance.now() - started
  }
  // The first round may open a connection.
  await monitored(lockOnce())
  const times = await sample(limit, async () => {
    const time = await monitored(lockOnce())
    progress?.advance()
    return time
  })
  const at = (share) => times[Math.min(times.length - 1, Math.floor(share * times.length))]
  return { latency: { median: at(0.5), p99: at(0.99), samples: times.length }, clock }
}

/**
 * Estimates the clock offset from INFO, if that has the time.
 *
 * @param {Server['info']} info
 * @param {number} began   the local time at which it was requested
 * @param {number} roundTrip
 * @returns {Facts['clock']}
 */
function infoClock(info, began, roundTrip) {
  const time = Number(info?.server_time_usec)
  if (!time) return
  const truncation = (time / 1000) % INFO_RESOLUTION === 0 ? INFO_RESOLUTION : 0
  return bestClockEstimate(undefined, time, began - truncation, roundTrip + truncation)
}

/**
 * Fencing tokens give the more precise offset, but they stay ahead after the clock is set back.
 *
 * @param {NonNullable<Facts['clock']>} fromTokens
 * @param {Facts['clock']} fromInfo
 */
function reconcile(fromTokens, fromInfo = fromTokens) {
  const tolerance = INFO_RESOLUTION + fromTokens.within + fromInfo.within
  return Math.abs(fromTokens.ahead - fromInfo.ahead) > tolerance ? fromInfo : fromTokens
}

/** Keeps the clock offset estimate with the smallest error. `time` is the server's, in microseconds. */
function bestClockEstimate(clock, time, began, roundTrip) {
  const within = roundTrip / 2
  if (time === undefined || (clock !== undefined && clock.within <= within)) return clock
  return { ahead: time / 1000 - (began + within), within }
}

async function measureHandoff(locks, others, newName) {
  const times = await sample(HANDOFF_SAMPLES, async () => {
    const name = newName()
    const lock = await locks.acquire(name, LOCK_OPTIONS)
    const waiting = others.acquire(name, { ...LOCK_OPTIONS, timeout: 10000 })
    let started
    const release = async () => {
      await waitUntilQueued(others, name)
      started = performance.now()
      await lock.release()
    }
    // Either promise may reject first, so await them together.
    const [granted] = await Promise.all([waiting, release()])
    const time = performance.now() - started
    if (granted) await granted.release()
    return time
  })
  return times[times.length >> 1]
}

/** Waits a few round trips, so that earlier requests have completed and the waiter is queued. */
async function waitUntilQueued(locks, name) {
  for (let turn = 0; turn < 3; turn++) await locks.getAcquiredLock(name)
}

module.exports = { gather }
