'use strict'

const { randomUUID } = require('node:crypto')
const { dispatch } = require('../../operations/dispatch.js')
const { Describe } = require('../../operations/inspections.js')
const { isOutage } = require('../errors.js')

/** How many hand-offs are measured. */
const HANDOFFS = 5

/** A name that certainly nobody else uses. */
const resource = () => `dist-lock:doctor:${randomUUID()}`

/**
 * What doctor finds out about a server.
 *
 * @typedef {object} Facts
 * @property {Server[]} servers   itself, or the primaries of a Cluster
 * @property {{ mode: 'queue' | 'classic', reason?: string }} mode
 * @property {number} connecting   milliseconds until the first answer
 * @property {{ median: number, p99: number, samples: number }} latency   of an acquire and its release
 * @property {number} [handoff]   milliseconds from a release to the grant over another connection
 * @property {{ ahead: number, within: number }} [clock]   of the server, in milliseconds
 * @property {boolean} [isOneOfSeveral]   whether it is one of several independent servers
 *
 * @typedef {object} Server
 * @property {string} [address]   in a Cluster
 * @property {Record<string, string>} [info]   the fields of INFO, if this user may run it
 * @property {string} [refusal]   why this user may not
 * @property {string} [silence]   why there was no answer
 */

/**
 * Gathers the facts.
 *
 * @param {import('../../api/manager.js').Manager} manager
 * @param {import('../../api/manager.js').Manager} other   with a connection of its own
 * @param {number} samples
 * @returns {Promise<Facts>} rejects with a LockError if locks do not work there
 */
async function gather(manager, other, samples) {
  const { locks } = manager
  const started = performance.now()
  const servers = await describe(manager)
  const connecting = performance.now() - started
  if (!servers.every(keepsLocks)) return { servers, connecting }

  const mode = await locks.info()
  if (mode.mode === 'classic') await mustHaveAllSlots(locks)
  const { latency, clock } = await measure(locks, samples)
  const handoff = mode.mode === 'queue' ? await measureHandoff(locks, other.locks) : undefined
  return { servers, connecting, mode, latency, clock, handoff }
}

/** @returns {Promise<Server[]>} */
async function describe(manager) {
  try {
    const text = await dispatch(new Describe(manager, ''))
    return text === undefined ? [{}] : text.split(/^(?=# Primary )/m).map(readServer)
  } catch (error) {
    // Who may take locks need not be allowed to run INFO, and some proxies do not know it. What else is wrong, the first
    // lock will say.
    if (error.code !== 'ERR_LOCK_REDIS' || isOutage(error)) throw error
    return [{ refusal: error.message }]
  }
}

function readServer(text) {
  const address = /^# Primary (.+)/.exec(text)?.[1]
  const { refusal, silence, ...info } = fields(text)
  // Valkey's name for it.
  if (info.server_mode) info.redis_mode = info.server_mode
  return refusal || silence ? { address, refusal, silence } : { address, info }
}

/** Whether this server grants locks at all; if not, its role or its silence says why. */
function keepsLocks({ silence, info: { role = 'master', redis_mode: kind } = {} }) {
  return !silence && kind !== 'sentinel' && role === 'master'
}

/** A node of a Cluster grants some locks, so one name proves nothing. To look, unlike to lock, leaves no key in a slot. */
async function mustHaveAllSlots(locks) {
  const look = () =>
    locks.getAcquiredLock(resource()).catch((error) => {
      if (error.redisCode === 'MOVED') throw error
    })
  await Promise.all(Array.from({ length: 32 }, look))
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
    const trip = performance.now() - started
    await lock.release()
    // The first round may open a connection.
    if (count > 0) times.push(performance.now() - started)
    if (count > 0) clock = closer(clock, lock.fencingToken, began, trip)
  }
  times.sort((a, b) => a - b)
  const at = (share) => times[Math.min(times.length - 1, Math.floor(share * times.length))]
  return { latency: { median: at(0.5), p99: at(0.99), samples }, clock }
}

/** A token is the server's time in microseconds, unless its clock was set back. */
function closer(clock, token, began, trip) {
  const within = trip / 2
  if (token === undefined || (clock !== undefined && clock.within <= within)) return clock
  return { ahead: token / 1000 - (began + within), within }
}

async function measureHandoff(locks, others) {
  const times = []
  for (let count = 0; count < HANDOFFS; count++) {
    const name = resource()
    const lock = await locks.acquire(name, { owner: 'dist-lock doctor', ttl: 10000 })
    const waiting = others.acquire(name, { owner: 'dist-lock doctor', ttl: 10000, timeout: 10000 })
    let started
    const release = async () => {
      await queued(others)
      started = performance.now()
      await lock.release()
    }
    // Both may fail, in any order.
    const [handed] = await Promise.all([waiting, release()])
    times.push(performance.now() - started)
    if (handed) await handed.release()
  }
  return times.sort((a, b) => a - b)[HANDOFFS >> 1]
}

/** Waits until earlier calls have been answered, and the waiter is queued. */
async function queued(locks) {
  for (let turn = 0; turn < 3; turn++) await locks.getAcquiredLock(resource())
}

module.exports = { gather }
