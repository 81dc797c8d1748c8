'use strict'

// The checks of `dist-lock doctor`: pure functions from the gathered facts to findings.

const { formatDuration } = require('../duration.js')
const { withCliOptionNames } = require('../errors.js')
const { pollingHint } = require('./polling-hints.js')

/**
 * The result of one check, with a suggested fix.
 *
 * @typedef {object} Finding
 * @property {string} name
 * @property {'ok' | 'note' | 'warning' | 'problem'} level
 *   a `problem` breaks locking, a `warning` can break it during a failure, a `note` is informational
 * @property {string} message
 * @property {string} [advice]
 */

const ok = (message) => ({ level: 'ok', message })
const note = (message, advice) => ({ level: 'note', message, advice })
const warning = (message, advice) => ({ level: 'warning', message, advice })
const problem = (message, advice) => ({ level: 'problem', message, advice })

/** Managed Redis services do not allow CONFIG. */
const set = (setting) => `Set ${setting} with CONFIG SET or in your provider's settings.`

/** @type {[name: string, check: (facts: import('./facts.js').Facts & import('./facts.js').Server) => Omit<Finding, 'name'> | undefined][]} */
const CHECKS = [
  ['server', server],
  ['role', role],
  ['slots', slots],
  ['locks', locks],
  ['queue', queue],
  ['hand-off', measured(handoff)],
  ['latency', measured(latency)],
  ['eviction', eviction],
  ['memory', memory],
  ['persistence', persistence],
  ['replication', replication],
  ['clients', clients],
  ['clock', measured(clock)],
]

/**
 * Limits a check to the server on which the measurements were taken.
 *
 * @param {(typeof CHECKS)[number][1]} check
 */
function measured(check) {
  return (facts) => (facts.address === facts.measuredOn ? check(facts) : undefined)
}

/** @returns {Finding[]} */
function check({ servers, ...facts }) {
  return CHECKS.flatMap(([name, check]) => {
    const all = servers.map((server) => ({ name, ...check({ ...facts, ...server }) }))
    const worst = all.reduce((worst, next) => (severity(next) > severity(worst) ? next : worst))
    if (worst.level === undefined) return []
    // If every server passes, one example is enough.
    const shown = worst.level === 'ok' ? [worst] : all.filter(({ level }) => level === worst.level)
    return [...new Map(shown.map((one) => [one.message, one])).values()].map((finding) => {
      const affected = servers.filter((_, at) => all[at].message === finding.message)
      if (affected.length === servers.length) return finding
      const addresses = affected.map(({ address }) => address).join(', ')
      return { ...finding, message: `${addresses}: ${finding.message}` }
    })
  })
}

function severity({ level }) {
  return ['ok', 'note', 'warning', 'problem'].indexOf(level)
}

function server({ info, refusal, unreachable, connecting }) {
  if (unreachable !== undefined) return problem(withCliOptionNames(unreachable))
  const replied = `replied in ${formatDuration(connecting)}`
  if (refusal !== undefined) {
    return note(
      `${replied}; INFO is unavailable: ${refusal}`,
      refusal.startsWith('NOPERM')
        ? 'Grant this user +info, or run doctor as another user, to check memory, persistence and replication.'
        : 'Check manually whether the server can evict locks when memory is full, or lose them in a restart.',
    )
  }
  if (info === undefined) return ok('in-memory backend, local to this process')
  const { valkey_version: valkey, redis_version: redis, redis_mode: kind } = info
  const name = valkey ? `Valkey ${valkey}` : redis ? `Redis ${redis}` : 'Redis'
  const uptime = Number(info.uptime_in_seconds) * 1000
  const all = [name, kind, uptime >= 0 && `up for ${formatDuration(uptime)}`]
  return ok(`${all.filter(Boolean).join(', ')}; ${replied}`)
}

function role({ info = {} }) {
  if (hasSeveralPrimaries(info)) {
    return problem(
      'this database has several primaries (Active-Active), which grant locks independently: two callers may hold the same lock',
      'Keep locks in a database with one primary.',
    )
  }
  if (info.redis_mode === 'sentinel') {
    const [, name = 'mymaster'] = /^name=([^,]+)/.exec(info.master0) ?? []
    return problem(
      'this is a Sentinel: it locates the primary and does not store locks',
      `Use redis+sentinel://host:port?name=${name} in the URL.`,
    )
  }
  if (info.role === undefined || info.role === 'master') return
  return problem(
    `this server is a ${info.role === 'slave' ? 'replica' : info.role}: it cannot grant locks`,
    'Connect to the primary.',
  )
}

/** Redis Enterprise reports Active-Active in `crdt_` fields, and KeyDB as a role. */
function hasSeveralPrimaries(info) {
  return (
    info.role === 'active-replica' || Object.keys(info).some((name) => name.startsWith('crdt_'))
  )
}

/** @param {import('./facts.js').Facts} facts */
function slots({ unassignedSlots: count }) {
  if (!count) return
  return problem(
    `${count} hash ${count === 1 ? 'slot has' : 'slots have'} no primary, so locks cannot be acquired there`,
    'Find them with CLUSTER SLOTS, and assign them to a primary.',
  )
}

/** @param {import('./facts.js').Server} server */
function locks({ testLock }) {
  if (testLock === undefined) return
  const { error } = testLock
  if (error === undefined) return ok('a test lock was acquired and released')
  return problem(
    `a test lock failed: ${withCliOptionNames(error.message)}`,
    error.redisCode === 'NOREPLICAS'
      ? 'Restore the replicas that min-replicas-to-write requires.'
      : undefined,
  )
}

function queue({ mode, info, clock, isRedlockNode }) {
  if (mode === undefined) return
  if (mode.mode === 'queue') return ok('the lock is handed off to waiters in FIFO order')
  // The clock is measured only if there are fencing tokens. They still exist if only Pub/Sub is refused.
  const tokens = clock === undefined || isRedlockNode ? ' and no fencing tokens' : ''
  return warning(
    `polling mode, with no queue${tokens}: ${mode.reason}`,
    pollingHint(mode.reason, info),
  )
}

/**
 * A handoff that exceeds the median latency by this many milliseconds means that the Pub/Sub
 * message was lost, and the waiter discovered the grant through its heartbeat.
 */
const SLOW_HANDOFF = 500

function handoff({ handoff, latency }) {
  if (handoff === undefined) return
  const message = `the next waiter gets the lock ${milliseconds(handoff)} after a release`
  if (handoff < SLOW_HANDOFF + latency.median) return ok(message)
  return warning(
    `${message}: Pub/Sub messages are not being delivered`,
    'Check that any proxy in front of Redis forwards SUBSCRIBE and PUBLISH.',
  )
}

const SLOW = 100

function latency({ latency }) {
  if (latency === undefined) return
  const { median, p99, samples } = latency
  const message = `acquire and release: median ${milliseconds(median)}, p99 ${milliseconds(p99)} (${samples} samples)`
  if (p99 < SLOW) return ok(message)
  return warning(message, `Keep every ttl far above that: ${formatDuration(20 * p99)} or more.`)
}

function eviction({ info }) {
  if (info?.role === undefined) return
  if (info.maxmemory_policy === undefined) {
    return note(
      'the server does not report whether it evicts locks when memory is full',
      'Check maxmemory-policy in the server configuration: only noeviction never evicts locks.',
    )
  }
  const { maxmemory, maxmemory_policy: policy } = info
  if (Number(maxmemory) === 0) return ok('no memory limit, so locks are never evicted')
  if (policy === 'noeviction')
    return ok('when memory is full, writes are rejected and locks are not evicted')
  return problem(
    `when memory is full, held locks may be evicted (maxmemory-policy ${policy})`,
    `${set('maxmemory-policy noeviction')} Or use a dedicated Redis for locks.`,
  )
}

function memory({ info }) {
  const share = Number(info?.used_memory) / Number(info?.maxmemory)
  if (!(share > 0.9 && share < Infinity)) return
  return warning(
    `${Math.round(100 * share)} % of maxmemory is in use`,
    'Above 100 % no lock can be acquired (OOM). Raise maxmemory, or find out what uses the memory.',
  )
}

function persistence({ info }) {
  if (info?.aof_enabled === undefined) return
  if (info.aof_last_write_status === 'err') {
    return problem('the append-only file cannot be written', 'Check the disk of the Redis host.')
  }
  const otherwise = 'Otherwise, protect the work with fencing tokens or lock.signal.'
  if (info.aof_enabled !== '1') {
    return warning(
      'a Redis restart loses the locks acquired since the last snapshot, or all locks if there is none',
      `${set('appendonly yes and appendfsync always')} ${otherwise}`,
    )
  }
  if (info.appendfsync === 'always') return ok('appendfsync always keeps locks through a crash')
  if (info.appendfsync === undefined) {
    return note(
      'there is an append-only file, but its appendfsync setting is not known: with the default, a crash can lose the latest locks',
      `Check that the server has appendfsync always. ${otherwise}`,
    )
  }
  return warning(
    `a crash can lose the latest locks (appendfsync ${info.appendfsync})`,
    `${set('appendfsync always')} ${otherwise}`,
  )
}

function replication({ info, mode }) {
  if (info?.connected_slaves === undefined || info.role !== 'master') return
  const replicas = Number(info.connected_slaves)
  if (replicas === 0) return note('no replicas: there is no failover if this server fails')
  const count = `${replicas} ${replicas === 1 ? 'replica' : 'replicas'}`
  return warning(
    `${count}: after a failover two processes may hold the same lock`,
    [
      // `minReplicas` needs WAIT, which was added in Redis 3.
      !(Number.parseFloat(info.redis_version) < 3) &&
        '`minReplicas: 1` (for run, --min-replicas 1) reduces the risk.',
      mode?.mode === 'queue' && 'Only fencing tokens protect against it fully.',
    ]
      .filter(Boolean)
      .join(' '),
  )
}

function clients({ info }) {
  const share = Number(info?.connected_clients) / Number(info?.maxclients)
  if (!(share > 0.8)) return
  return warning(
    `${info.connected_clients} of ${info.maxclients} connections are in use`,
    'Each process needs up to three, and one more for each worker thread. Raise maxclients.',
  )
}

function clock({ clock, info }) {
  if (clock === undefined) return
  const { ahead, within } = clock
  const by = Math.abs(ahead)
  const exact = `±${milliseconds(within)}`
  if (by <= within + 1)
    return note(`the server's clock matches the local clock (${exact}); no lock depends on it`)
  const direction = ahead > 0 ? 'ahead of' : 'behind'
  // Without the time in INFO, nothing confirms the fencing token, which never goes back.
  const verb = ahead > 0 && !info?.server_time_usec ? 'is or was' : 'is'
  return note(
    `the server's clock ${verb} ${formatDuration(by)} ${direction} the local clock (${exact}); no lock depends on it`,
  )
}

function milliseconds(time) {
  return time < 10 ? `${time.toFixed(2)} ms` : formatDuration(time)
}

module.exports = { check }
