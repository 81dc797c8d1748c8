'use strict'

const { performance, sleep } = require('../runtime/clock.js')
const { dispatch } = require('../operations/dispatch.js')
const engine = require('../binding/engine.js')
const { limitError } = require('../operations/limits.js')
const { List, Query } = require('../operations/inspections.js')
const { decode, encode } = require('./name.js')

/** The keys that lie beside those of locks: found, too, if the names of locks have no prefix. */
const SIDE_KEY = /^dist-lock:(?:fence$|fence:\{|queue:[{#:?])/

/** How long a request may take to hear of its lock after a query has, in milliseconds. */
const MOMENT = 100

/**
 * `locks.query` of the Web Locks API: who holds and who waits, across all processes.
 *
 * @param {import('../api/manager.js').Manager} manager
 * @param {string} [prefix]   what the names begin with
 */
async function query(manager, prefix = '') {
  const tooLarge = limitError(manager, prefix)
  if (tooLarge) throw tooLarge
  // Requests made before the query count, even if it overtakes them.
  const before = [...manager.requests].filter(({ name }) => name.startsWith(prefix))
  const waited = new Set(before.filter(({ lock, ifAvailable }) => !lock && !ifAvailable))
  const nameOf = (key) => decode(key.slice(call.name.length - prefix.length))
  const { snapshot, positions, add } = collect(nameOf)
  const call = new Query(manager, prefix, add)
  const answered = dispatch(call)
  // The client may have had another database or user, and may have another when the answer comes.
  const { clientId } = manager
  const isHere = ({ locker }) =>
    locker && (locker === call.locker || engine.client(locker.number, manager.number) === clientId)
  // And the manager may have had another `keyPrefix`.
  const hasPrefix = ({ name, call }) => call.key === manager.keyOf(encode(name))
  const asked = before.filter((request) => isHere(request.call) && hasPrefix(request))
  await answered
  sort(snapshot)
  const missing = await missingOf(snapshot, clientId, asked, (request) => {
    return waited.has(request) && manager.requests.has(request)
  })
  for (const { name, mode, permits, owner, call } of missing) {
    const info = { name, mode, clientId, owner }
    if (permits !== undefined) info.permits = permits
    const age = Math.floor(performance.now() - call.asked)
    snapshot.pending.push({ ...info, position: next(positions, name), age })
  }
  return snapshot
}

/** The same for one name, without looking through the database. Requests that are not in the queue are left out. */
async function queryOne(manager, name) {
  const tooLarge = limitError(manager, name)
  if (tooLarge) throw tooLarge
  const { snapshot, add } = collect(() => name)
  await dispatch(new List(manager, name, add))
  return sort(snapshot)
}

/**
 * Collects what Redis answers: `add` takes texts of seven fields for each holder and each waiter, which
 * `src/node/listing.rs` writes. A field is a length, a colon and that much text.
 *
 * @param {(key: string) => string} nameOf
 */
function collect(nameOf) {
  const snapshot = { held: [], pending: [] }
  /** The number of waiters for each name. */
  const positions = new Map()
  let text
  let at
  const field = () => {
    const colon = text.indexOf(':', at)
    const begin = colon + 1
    at = begin + Number(text.slice(at, colon))
    return text.slice(begin, at)
  }
  let isSideKey
  let name
  const add = (part) => {
    for ([text, at] = [part, 0]; at < text.length;) {
      const [kind, key] = [field(), field()]
      if (key !== '' || name === undefined) [isSideKey, name] = [SIDE_KEY.test(key), nameOf(key)]
      const [clientId, owner, capacity, token, time] = [field(), field(), field(), field(), field()]
      if (isSideKey) continue
      const info = { name, mode: capacity === '' ? 'exclusive' : 'shared', clientId, owner }
      if (capacity > 0) info.permits = Number(capacity)
      if (kind === 'held') {
        info.fencingToken = number(token)
        info.remaining = number(time)
        snapshot.held.push(info)
      } else {
        info.position = next(positions, name)
        info.age = Number(time)
        snapshot.pending.push(info)
      }
    }
  }
  return { snapshot, positions, add }
}

/** Puts holders in the order in which they were granted their locks, as far as known. */
function sort(snapshot) {
  snapshot.held.sort((one, other) => (one.fencingToken ?? 0) - (other.fencingToken ?? 0))
  return snapshot
}

/**
 * Requests of this manager that wait, but not in the queue, if there is one; they are listed behind those that do. One
 * that was granted its lock after Redis had answered is still among them, or it would not be told at all.
 *
 * @param {object[]} asked   its requests, waiting or not
 * @param {(request: object) => boolean} waits   whether one may have waited when Redis answered
 */
async function missingOf({ held, pending }, clientId, asked, waits) {
  const isOurs = (info) => info.clientId === clientId
  const limit = performance.now() + MOMENT
  /** The highest token of each name. Who has a lower one had its lock before Redis answered. */
  const tokens = new Map(held.map(({ name, fencingToken }) => [name, fencingToken]))
  for (;;) {
    const waiting = count(pending.filter(isOurs))
    /** The locks that Redis has told, and none of the requests has, as far as they know. */
    const others = new Map(held.filter(isOurs).map((info) => [holdOf(info), info.name]))
    const missing = asked.filter((request) => {
      const { name, mode, owner, lock } = request
      const isTold = lock && others.delete(holdOf({ name, owner, fencingToken: lock.fencingToken }))
      const hadIt = isTold || lock?.fencingToken < tokens.get(name)
      return !hadIt && waits(request) && !take(waiting, `${mode} ${name}`)
    })
    // One of them may have been granted its lock, but the answer is still on its way.
    const granted = new Set(others.values())
    const mayHold = ({ name, lock }) => !lock && granted.has(name)
    if (!missing.some(mayHold) || performance.now() > limit) return missing
    await sleep(1)
  }
}

/** What identifies a hold among those of a manager. Without tokens, a lock has one holder. */
function holdOf({ name, owner, fencingToken }) {
  // Half of a surrogate pair does not come back from Redis as it was.
  return JSON.stringify([name, Buffer.from(owner).toString(), fencingToken])
}

/** Counts the locks of each mode and name. */
function count(infos) {
  const counts = new Map()
  for (const { name, mode } of infos) next(counts, `${mode} ${name}`)
  return counts
}

/** Counts one more. */
function next(counts, which) {
  const number = (counts.get(which) ?? 0) + 1
  counts.set(which, number)
  return number
}

/** Takes one off a count; returns whether there was one. */
function take(counts, which) {
  const number = counts.get(which) ?? 0
  if (number > 0) counts.set(which, number - 1)
  return number > 0
}

/**
 * The name of a manager, with which the ids of its locks begin. It is empty if the manager was closed before
 * it was used.
 */
function clientIdOf(manager) {
  if (!manager.isClosed) manager.locker()
  return manager.clientId
}

function number(text) {
  return text === '' ? undefined : Number(text)
}

module.exports = { clientIdOf, query, queryOne }
