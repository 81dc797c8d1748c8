'use strict'

// The tables of backends and of kinds of lock, for tests that run on all of them.

const { after, before } = require('node:test')
const { startCluster } = require('./cluster.js')
const { managerFor } = require('./manager.js')
const { startRedis } = require('./redis.js')
const { startSentinels } = require('./sentinels.js')

async function withUser(t, rules) {
  const server = await startRedis(t, { users: { app: `on >secret ${rules}` } })
  const source = { host: server.host, port: server.port, username: 'app', password: 'secret' }
  return { source, servers: [server] }
}

/**
 * `start` resolves with the `source` for managers, and the `servers` that store every lock or else a
 * `cluster`. These are the exceptions to the contract:
 *
 * - `isInProcess`: there is no other process, and no key that someone could delete.
 * - `isPolling`: no handoff message is sent, and a revocation shows only at the next renewal.
 * - `isExclusiveOnly`: there are no shares, atomic lists, tokens, `steal`, `adopt` or `forceRelease`. Without
 *   the queue scripts, a renewal can also shorten a lock before Redis 7. Redlock's nodes do run those scripts.
 * - Redlock's repair recreates a key on a minority of the servers.
 * - Everywhere, a deleted key shows only at the next renewal, and a handoff to another process lasts two
 *   seconds until it is confirmed.
 */
const BACKENDS = [
  { name: 'memory:', isInProcess: true, start: () => ({ source: 'memory:backends' }) },
  {
    name: 'one server',
    async start(t) {
      const server = await startRedis(t)
      return { source: server.url, servers: [server] }
    },
  },
  {
    name: 'Sentinel',
    async start(t) {
      const { url, servers } = await startSentinels(t, { sentinels: 1, replicas: 0 })
      return { source: url, servers }
    },
  },
  {
    name: 'Cluster',
    async start(t) {
      const cluster = await startCluster(t)
      return { source: cluster.source, cluster }
    },
  },
  {
    name: 'polling mode without Pub/Sub',
    isPolling: true,
    start: (t) => withUser(t, '~* &* +@all -subscribe'),
  },
  {
    name: 'polling mode without the queue scripts',
    isPolling: true,
    isExclusiveOnly: true,
    start: (t) => withUser(t, '~lock:* &* +@all'),
  },
  {
    name: 'a quorum',
    isPolling: true,
    isExclusiveOnly: true,
    async start(t) {
      const servers = await Promise.all([t, t, t].map((t) => startRedis(t)))
      return { source: servers.map(({ url }) => url), servers }
    },
  },
]

/** `capacity` is the number of holders that a lock admits. */
const KINDS = [
  { kind: 'an exclusive lock', names: 'a', options: {}, capacity: 1 },
  { kind: 'a list in turn', names: ['a', 'b', 'c'], options: { inTurn: true }, capacity: 1 },
  ...[
    { kind: 'an atomic list', names: ['a', 'b'], options: {}, capacity: 1 },
    { kind: 'a shared lock', names: 'a', options: { mode: 'shared' }, capacity: Infinity },
    { kind: 'the only permit', names: 'a', options: { permits: 1 }, capacity: 1 },
    { kind: 'one of two permits', names: 'a', options: { permits: 2 }, capacity: 2 },
    {
      kind: 'a shared list in turn',
      names: ['a', 'b'],
      options: { mode: 'shared', inTurn: true },
      capacity: Infinity,
    },
  ].map((kind) => ({ ...kind, needsScripts: true })),
]

/** Starts all backends before the tests of a file, and adds the result of `start` to each. */
function startBackends() {
  const cleanups = []
  const t = { after: (cleanup) => cleanups.push(cleanup) }
  const start = async (backend) => Object.assign(backend, await backend.start(t))
  before(() => Promise.all(BACKENDS.map(start)))
  after(() => Promise.all(cleanups.map((cleanup) => cleanup())))
}

let count = 0

/**
 * Two managers with separate connections. Their keys are unique, and in one hash slot. `options` apply
 * only to `locks`.
 */
function open(t, { source, connectTimeout = 10_000 }, options) {
  const keyPrefix = `lock:{${++count}}:`
  const common = { keyPrefix, nodeTimeout: 5000 }
  return {
    keyPrefix,
    locks: managerFor(t, source, { ...common, connectTimeout, ...options }),
    other: managerFor(t, source, { ...common, connectTimeout: connectTimeout - 1 }),
  }
}

module.exports = { BACKENDS, KINDS, open, startBackends }
