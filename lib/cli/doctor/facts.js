'use strict'

// Gathers the facts for `dist-lock doctor`: INFO fields, lock mode, latency and clock offset.

const { randomUUID } = require('node:crypto')
const { dispatch } = require('../../operations/dispatch.js')
const { Describe } = require('../../operations/inspections.js')
const { isServerUnavailable } = require('../errors.js')

/** How many hand-offs are measured. */
const HANDOFFS = 5

/** How often the server's time is read. */
const CLOCK_READINGS = 3

/** A unique resource name for a test lock. */
const resource = () => `dist-lock:doctor:${randomUUID()}`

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
 * @property {boolean} [isRedlockNode]   whether the server is one node of a Redlock quorum
 *
 * @typedef {object} Server
 * @property {string} [address]   in a Cluster
 * @property {Record<string, string>} [info]   the fields of INFO, if this user may run it
 * @property {string} [refusal]   the error reply to INFO
 * @property {string} [unreachable]   why the server did not reply
 */

/**
 * Gathers the facts.
 *
 * @param {import('../../api/manager.js').Manager} manager
 * @param {import('../../api/manager.js').Manager} other   a manager with a separate connection
 * @param {number} samples
 * @returns {Promise<Facts>} rejects with a LockError if locks do not work on this server
 */
async function gather(manager, other, samples) {
  const { locks } = manager
  const started = performance.now()
  const servers = await describe(manager)
  const connecting = performance.now() - started
  if (!servers.every(canGrantLocks)) return { servers, connecting }

  const mode = await locks.info()
  if (mode.mode === 'classic') await assertOwnsAllSlots(locks)
  const { latency, clock: tokenClock } = await measure(locks, samples)
  const clock = tokenClock && ((await readClock(manager)) ?? tokenClock)
  const handoff = mode.mode === 'queue' ? await measureHandoff(locks, other.locks) : undefined
  return { servers, connecting, mode, latency, clock, handoff }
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
  const { refusal, silence: unreachable, ...info } = fields(text)
  // Valkey calls this field `server_mode`.
  if (info.server_mode) info.redis_mode = info.server_mode
  return refusal || unreachable ? { address, refusal, unreachable } : { address, info }
}

/** Whether this server can grant locks. If not, the `server` or `role` check reports why. */
function canGrantLocks({ unreachable, info: { role = 'master', redis_mode: kind } = {} }) {
  return !unreachable && kind !== 'sentinel' && role === 'master'
}

/**
 * Detects a Cluster node that is used as a single server. It owns some hash slots, so one name
 * proves nothing. The probes are reads, which unlike acquires leave no key in a slot.
 */
async function assertOwnsAllSlots(locks) {
  const probe = () =>
    locks.getAcquiredLock(resource()).catch((error) => {
      if (error.redisCode === 'MOVED') throw error
    })
  await Promise.all(Array.from({ length: 32 }, probe))
}

/** The fields of INFO by name. */
function fields(text) {
  const lines = text.split(/\r?\n/).filter((line) => /^\w+:/.test(line))
  return Object.fromEntries(lines.map((line) => [line.split(':', 1)[0], line.replace(/^\w+:/, '')]))
}

async function measure(locks, samples) {
  const name = resource()
  const times = []
  let clock
  for (let count = 0; count <= samples; count++) {
    const began = Date.now()
    const started = performance.now()
    const lock = await locks.acquire(name, { owner: 'dist-lock doctor', ttl: 10000 })
    const roundTrip = performance.now() - started
    await lock.release()
    // The first round may open a connection.
    if (count > 0) times.push(performance.now() - started)
    if (count > 0) clock = bestClockEstimate(clock, lock.fencingToken, began, roundTrip)
  }
  times.sort((a, b) => a - b)
  const at = (share) => times[Math.min(times.length - 1, Math.floor(share * times.length))]
  return { latency: { median: at(0.5), p99: at(0.99), samples }, clock }
}

/**
 * Estimates the clock offset from INFO, if that has the time. Fencing tokens are only a fallback,
 * because they stay ahead after the clock is set back.
 *
 * @param {import('../../api/manager.js').Manager} manager
 * @returns {Promise<Facts['clock']>}
 */
async function readClock(manager) {
  let clock
  for (let count = 0; count < CLOCK_READINGS; count++) {
    const [began, started] = [Date.now(), performance.now()]
    const times = (await describe(manager)).map(({ info }) => info?.server_time_usec)
    const time = Number(times.find(Boolean))
    if (!time) break
    clock = bestClockEstimate(clock, time, began, performance.now() - started)
  }
  return clock
}

/** Keeps the clock offset estimate with the smallest error. `time` is the server's, in microseconds. */
function bestClockEstimate(clock, time, began, roundTrip) {
  const within = roundTrip / 2
  if (time === undefined || (clock !== undefined && clock.within <= within)) return clock
  return { ahead: time / 1000 - (began + within), within }
}

async function measureHandoff(locks, others) {
  const times = []
  for (let count = 0; count < HANDOFFS; count++) {
    const name = resource()
    const lock = await locks.acquire(name, { owner: 'dist-lock doctor', ttl: 10000 })
    const waiting = others.acquire(name, { owner: 'dist-lock doctor', ttl: 10000, timeout: 10000 })
    let started
    const release = async () => {
      await waitUntilQueued(others)
      started = performance.now()
      await lock.release()
    }
    // Either promise may reject first, so await them together.
    const [granted] = await Promise.all([waiting, release()])
    times.push(performance.now() - started)
    if (granted) await granted.release()
  }
  return times.sort((a, b) => a - b)[HANDOFFS >> 1]
}

/** Waits a few round trips, so that earlier requests have completed and the waiter is queued. */
async function waitUntilQueued(locks) {
  for (let turn = 0; turn < 3; turn++) await locks.getAcquiredLock(resource())
}

module.exports = { gather }
