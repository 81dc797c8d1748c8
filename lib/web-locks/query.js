'use strict'

const { performance, sleep } = require('../runtime/clock.js')
const { dispatch } = require('../operations/dispatch.js')
const engine = require('../binding/engine.js')
const { limitError } = require('../operations/limits.js')
const { List, Query } = require('../operations/inspections.js')
const { describeValue } = require('../format/redact.js')
const { decode, encode } = require('./name.js')

/** Matches our auxiliary keys, which the scan also finds if the key prefix is empty. */
const AUXILIARY_KEY = /^dist-lock:(?:fence$|fence:\{|queue:[{#:?])/

/**
 * How long to wait for a request to receive a grant that the query has already seen, in
 * milliseconds.
 */
const GRANT_DELIVERY_TIMEOUT = 100

/**
 * `locks.query` of the Web Locks API: lists the holders and waiters of all processes.
 *
 * @param {import('../api/manager.js').Manager} manager
 * @param {string} [prefix]   lists only names with this prefix
 */
async function query(manager, prefix = '') {
  const tooLarge = limitError(manager, prefix)
  if (tooLarge) throw tooLarge
  return await snapshotOf(manager, Query, prefix, (resource) => resource.startsWith(prefix), decode)
}

/** `locks.query({ name })`. */
async function queryName(manager, name) {
  if (typeof name !== 'string') {
    throw new TypeError(`Expected \`name\` to be a string; got ${describeValue(name)}`)
  }
  const tooLarge = limitError(manager, name)
  if (tooLarge) throw tooLarge
  return await queryOne(manager, name, encode(name))
}

/** Like `query`, for one name and without a scan. `resource` is the name as written in Redis. */
async function queryOne(manager, name, resource = name) {
  const tooLarge = limitError(manager, resource)
  if (tooLarge) throw tooLarge
  return await snapshotOf(
    manager,
    List,
    resource,
    (other) => other === resource,
    () => name,
  )
}

/**
 * Runs a listing, and adds this manager's waiting requests that are not in the Redis queue.
 *
 * @param {import('../api/manager.js').Manager} manager
 * @param {typeof List} Listing
 * @param {string} prefix   of all resources that it lists
 * @param {(resource: string) => boolean} isListed
 * @param {(resource: string) => string} toName
 */
async function snapshotOf(manager, Listing, prefix, isListed, toName) {
  // Requests made before the query are included, even if the query overtakes them.
  // A request for a list of names waits for only one of them at a time, so only Redis lists it.
  const before = manager.requests
    .values()
    .filter(({ request: { resource } }) => typeof resource === 'string' && isListed(resource))
  const waited = new Set(before.filter(({ lock, request }) => !lock && !request.ifAvailable))
  const nameOf = (key) => toName(key.slice(call.name.length - prefix.length))
  const { snapshot, positions, add } = collect(nameOf)
  const call = new Listing(manager, prefix, add)
  const completed = dispatch(call)
  // The client's database or user may have changed since a request, and may change before the
  // reply.
  const { clientId } = manager
  const isHere = ({ locker }) =>
    locker &&
    (locker === call.locker || engine.native.client(locker.number, manager.number) === clientId)
  // The manager's `keyPrefix` may also have changed since a request.
  const hasPrefix = ({ request, call }) => call.key === manager.keyOf(request.resource)
  const requests = before.filter((request) => isHere(request.call) && hasPrefix(request))
  await completed
  sort(snapshot)
  const missing = await missingOf(snapshot, clientId, requests, (request) => {
    return waited.has(request) && manager.requests.has(request)
  })
  for (const { request, startedAt } of missing) {
    const { name, mode, permits, owner } = request
    const info = { name, mode, clientId, owner }
    if (permits !== undefined) info.permits = permits
    const age = Math.floor(performance.now() - startedAt)
    snapshot.pending.push({ ...info, position: increment(positions, name), age })
  }
  return snapshot
}

/**
 * Builds a snapshot from the parts of a listing. `add` decodes one part, which has eight fields per
 * holder or waiter; see `src/node/listing.rs`. A field is a length, a colon and the content.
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
  let isAuxiliary
  let name
  const add = (part) => {
    for ([text, at] = [part, 0]; at < text.length;) {
      const [kind, key] = [field(), field()]
      if (key !== '' || name === undefined)
        [isAuxiliary, name] = [AUXILIARY_KEY.test(key), nameOf(key)]
      const [clientId, owner, capacity] = [field(), field(), field()]
      const [token, remaining, age] = [field(), field(), field()]
      if (isAuxiliary) continue
      const info = { name, mode: capacity === '' ? 'exclusive' : 'shared', clientId, owner }
      if (capacity > 0) info.permits = Number(capacity)
      if (kind === 'held') {
        info.fencingToken = number(token)
        info.remaining = number(remaining)
        info.age = number(age)
        snapshot.held.push(info)
      } else {
        info.position = increment(positions, name)
        info.age = Number(age)
        snapshot.pending.push(info)
      }
    }
  }
  return { snapshot, positions, add }
}

/** Sorts the holders in grant order, as far as their fencing tokens show it. */
function sort(snapshot) {
  snapshot.held.sort((one, other) => (one.fencingToken ?? 0) - (other.fencingToken ?? 0))
  return snapshot
}

/**
 * Finds this manager's waiting requests that are not in the Redis queue; they are listed after
 * those that are. A request that got its lock after Redis replied is included, because it would
 * otherwise not be listed at all.
 *
 * @param {{ held: object[], pending: object[] }} snapshot
 * @param {string} clientId
 * @param {object[]} requests   the manager's requests, waiting or not
 * @param {(request: object) => boolean} waits   whether a request may have been waiting when Redis replied
 */
async function missingOf({ held, pending }, clientId, requests, waits) {
  const isOurs = (info) => info.clientId === clientId
  const limit = performance.now() + GRANT_DELIVERY_TIMEOUT
  /**
   * The highest token of each name. A request with a lower token had its lock before Redis replied.
   */
  const tokens = new Map(held.map(({ name, fencingToken }) => [name, fencingToken]))
  for (;;) {
    const waiting = count(pending.filter(isOurs))
    /** This manager's locks in the snapshot that have not been matched to a request. */
    const unmatched = new Map(held.filter(isOurs).map((info) => [identityOf(info), info.name]))
    const missing = requests.filter((active) => {
      const { lock } = active
      const { name, mode, owner } = active.request
      const isListed =
        lock && unmatched.delete(identityOf({ name, owner, fencingToken: lock.fencingToken }))
      const wasGranted = isListed || lock?.fencingToken < tokens.get(name)
      return !wasGranted && waits(active) && !decrement(waiting, `${mode} ${name}`)
    })
    // An unmatched lock may belong to a request whose grant is still in transit.
    const granted = new Set(unmatched.values())
    const mayHold = ({ request, lock }) => !lock && granted.has(request.name)
    if (!missing.some(mayHold) || performance.now() > limit) return missing
    await sleep(1)
  }
}

/**
 * Identifies a held lock within one manager. Without fencing tokens, a lock has only one holder.
 */
function identityOf({ name, owner, fencingToken }) {
  // An unpaired surrogate does not survive the round trip through Redis.
  return JSON.stringify([name, Buffer.from(owner).toString(), fencingToken])
}

/** Counts the locks of each mode and name. */
function count(infos) {
  const counts = new Map()
  for (const { name, mode } of infos) increment(counts, `${mode} ${name}`)
  return counts
}

/** Increments a count and returns the new value. */
function increment(counts, which) {
  const number = (counts.get(which) ?? 0) + 1
  counts.set(which, number)
  return number
}

/** Decrements a count. Returns `false` if it was already zero. */
function decrement(counts, which) {
  const number = counts.get(which) ?? 0
  if (number > 0) counts.set(which, number - 1)
  return number > 0
}

/**
 * The client id of a manager, which is the prefix of its lock ids. It is empty if the manager was
 * closed before its first use.
 */
function clientIdOf(manager) {
  if (!manager.isClosed) manager.locker()
  return manager.clientId
}

function number(text) {
  return text === '' ? undefined : Number(text)
}

module.exports = { clientIdOf, query, queryName, queryOne }
