'use strict'

// The lock's contract: the same safety rules on every backend, for every kind of lock. Each operation is
// sent alone and in a batch, because those take different paths through the scripts.
//
// `support/backends.js` lists the exceptions. `tests/redis/contract.rs` has the rules for retries,
// renewals and provisional grants, which the public API cannot reach.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const { BACKENDS, KINDS, open, startBackends } = require('../support/backends.js')
const { aborted, assertPending, waitForHolder } = require('../support/holders.js')
const { managerFor } = require('../support/manager.js')
const { REVOKED_MESSAGE, eventually } = require('../support/outcome.js')
const { startRedis } = require('../support/redis.js')
const { ownConnection } = require('../support/web-locks.js')

const [MINUTE, HOUR] = [60_000, 3_600_000]
/** A broken rule can leave a call waiting. */
const LIMIT = { timeout: 20_000 }
/** The name that a batch reads beside the operation under test. */
const COMPANION = 'companion'
const SENDING = { alone: (locks) => locks, 'in a batch': batched }

startBackends()

/**
 * A Cluster in which `migrate` starts to move the slot of a test's locks. Nothing is granted there, and
 * the release of a share waits.
 */
const MIGRATING = { name: 'a migrating slot', isMigrating: true, connectTimeout: 9000 }

/** A manager whose calls are each sent together with a read. */
function batched(locks) {
  const method = (name) => [
    name,
    (...args) => Promise.all([locks.getAcquiredLock(COMPANION), locks[name](...args)]).then(last),
  ]
  const names = ['acquire', 'request', 'extendLock', 'releaseLock', 'forceRelease']
  return { ...locks, ...Object.fromEntries(names.map(method)) }
}

const last = (list) => list.at(-1)
const membersOf = (lock) => lock.locks ?? [lock]
const isShare = (options) => 'mode' in options || 'permits' in options

/** The results of a call for each member of a lock. */
async function each(lock, call) {
  const results = []
  for (const { resource, id } of membersOf(lock)) results.push(await call(resource, id))
  return [...new Set(results)]
}

/** The first name goes last. An atomic list that is handed it while another is busy loses its turn. */
const release = (locks, lock) => each({ locks: [...membersOf(lock)].reverse() }, locks.releaseLock)
const extend = (locks, lock, ttl) => each(lock, (name, id) => locks.extendLock(name, id, ttl))

/** The TTL of an exclusive lock or of one share on a server, or 0. */
async function storedTtl(server, { key, id }) {
  const [holder, share] = await server.command('HMGET', key, 'id', `=${id}`).catch(unlessMoved)
  if (!share && holder !== id) return 0
  const keyTtl = await server.command('PTTL', key)
  return share ? Math.max(Math.min(keyTtl, Number.parseInt(share) - Date.now()), 0) : keyTtl
}

/** A node redirects the commands for a missing key of a migrating slot. */
function unlessMoved(error) {
  assert.match(error.message, /^ASK /)
  return []
}

/** Two managers that are like two processes, and direct access to what the backend stores. */
async function setUp(t, backend, sending, { names, options }) {
  const { source, cluster } = backend.isMigrating
    ? BACKENDS.find(({ cluster }) => cluster)
    : backend
  const managers = open(t, { ...backend, source })
  const [locks, other] = [managers.locks, managers.other].map(SENDING[sending])
  const servers = cluster ? [await cluster.ownerOf(managers.keyPrefix)] : backend.servers

  async function ttlOf(member) {
    if (!servers) {
      const { held } = await other.query({ name: member.resource })
      return held.find(({ fencingToken }) => fencingToken === member.fencingToken)?.remaining ?? 0
    }
    const ttls = await Promise.all(servers.map((server) => storedTtl(server, member)))
    return ttls.sort((one, other) => one - other)[ttls.length >> 1]
  }

  return {
    locks,
    other,
    servers,
    acquire: (manager, more) => manager.acquire(names, { ttl: MINUTE, ...options, ...more }),

    async assertTtl(lock, expected) {
      for (const member of membersOf(lock)) {
        const ttl = await ttlOf(member)
        assert.ok(ttl >= expected / 2 && ttl <= expected, `expected ${expected} ms, got ${ttl}`)
      }
    },

    /** Waits until the first name has this many waiters. Pollers do not queue at once. */
    async queued(count) {
      const isQueued = async () => (await other.query({ name: 'a' })).pending.length === count
      if (!backend.isPolling) await eventually(isQueued, `${count} waiters`)
    },

    async migrate() {
      if (!backend.isMigrating) return
      // Only keys that are on the same node share a batch.
      await managers.locks.acquire(COMPANION)
      const [owner] = servers
      const importer = cluster.primaries.find((node) => node !== owner)
      const { slot } = await cluster.beginMove(managers.keyPrefix, importer)
      const end = (node) => node.command('CLUSTER', 'SETSLOT', slot, 'STABLE')
      t.after(() => Promise.all([owner, importer].map(end)))
    },
  }
}

/** Each rule is a test. It is omitted where `applies` returns false. */
const RULES = [
  {
    rule: 'excludes others beyond its capacity',
    applies: ({ isMigrating }, { options }) => !isMigrating || !isShare(options),
    async check({ locks, other, acquire, migrate }, { names, capacity }, { isMigrating }) {
      for (let count = 0; count < Math.min(capacity, 3); count++) {
        assert.equal((await acquire(count % 2 ? other : locks, { timeout: 0 })).state, 'held')
      }
      await migrate()

      for (const manager of [locks, other]) {
        for (const name of [names].flat()) {
          assert.equal(await manager.acquire(name, { timeout: 0 }), false)
        }
        if (capacity === Infinity || isMigrating) continue
        assert.equal(await acquire(manager, { timeout: 0 }), false)
      }
    },
  },
  {
    rule: 'is not granted while any of its names has an exclusive holder',
    applies: ({ isMigrating }) => !isMigrating,
    async check({ locks, other, acquire, assertTtl }, { names }) {
      const holder = await other.acquire(last([names].flat()), { ttl: HOUR })

      for (const manager of [locks, other]) {
        assert.equal(await acquire(manager, { timeout: 0 }), false)
      }

      await assertTtl(holder, HOUR)
    },
  },
  {
    rule: 'keeps no name after it has failed, or while it waits',
    applies: ({ isMigrating }, { names, options }) =>
      !isMigrating && Array.isArray(names) && !options.inTurn,
    async check({ locks, other, acquire }) {
      await other.acquire('b', { ttl: HOUR })

      assert.equal(await acquire(locks, { timeout: 0 }), false)
      assert.equal(await other.getAcquiredLock('a'), null)

      await assertPending(acquire(locks), locks)
      assert.equal((await other.acquire('a', { timeout: 0 })).state, 'held')
    },
  },
  {
    rule: 'does not overtake a queued writer',
    applies: ({ isMigrating, isPolling }, { capacity }) =>
      !isMigrating && !isPolling && capacity > 1,
    async check({ locks, other, acquire, queued }) {
      const holder = await acquire(locks)
      const writer = other.acquire('a', { ttl: MINUTE })
      writer.catch(() => {})
      await queued(1)

      for (const manager of [locks, other]) {
        assert.equal(await acquire(manager, { timeout: 0 }), false)
      }
      const reader = acquire(locks)
      reader.catch(() => {})
      await queued(2)
      await release(locks, holder)

      const granted = await writer
      await assertPending(reader, locks)
      await release(other, granted)
      assert.equal((await reader).state, 'held')
    },
  },
  ...[0, 1].map((waiters) => ({
    rule: `ignores a stale id, with ${waiters} waiters`,
    async check({ locks, other, acquire, assertTtl, queued, migrate }, { options }, backend) {
      const former = await acquire(locks)
      await release(locks, former)
      const successor = await acquire(locks)
      const waiting = waiters ? other.acquire('a') : new Promise(() => {})
      waiting.catch(() => {})
      await queued(waiters)
      await migrate()
      const canRelease = !backend.isMigrating || !isShare(options)

      for (const manager of [locks, other]) {
        for (const ttl of [HOUR, 5000])
          assert.deepEqual(await extend(manager, former, ttl), [false])
        if (canRelease) assert.deepEqual(await release(manager, former), [false])
      }

      await assertTtl(successor, MINUTE)
      await assertPending(waiting, other)
      assert.deepEqual(await extend(locks, successor, HOUR), [true])
      await assertTtl(successor, HOUR)
      if (!canRelease) return
      assert.deepEqual(await release(locks, successor), [true])
      await assertTtl(successor, 0)
    },
  })),
  {
    rule: 'is not revived after it has expired',
    async check({ locks, other, acquire, assertTtl, migrate }, { options, capacity }, backend) {
      const expired = await acquire(locks)
      // Another share keeps the key alive.
      const survivor = capacity > 1 && (await acquire(locks))
      await migrate()
      await extend(other, expired, 3)
      await sleep(10)

      assert.deepEqual(await extend(other, expired, HOUR), [false])
      await assertTtl(expired, 0)
      if (survivor) await assertTtl(survivor, MINUTE)
      if (backend.isMigrating && isShare(options)) return
      assert.deepEqual(await release(other, expired), [false])
      if (!backend.isMigrating) assert.equal((await acquire(other, { timeout: 0 })).state, 'held')
    },
  },
  {
    rule: 'has its own TTL and a larger token with each grant',
    applies: ({ isMigrating }) => !isMigrating,
    async check({ locks, other, acquire, assertTtl }, { capacity }, backend) {
      const grants = []
      const ttls = [HOUR, MINUTE, HOUR]
      for (const [index, ttl] of ttls.entries()) {
        grants.push(await acquire(index % 2 ? other : locks, { ttl }))
        await assertTtl(last(grants), ttl)
        // Shares overlap, so that each joins a lock that has another TTL.
        if (capacity > 1 && index > 0) await assertTtl(grants[index - 1], ttls[index - 1])
        if (grants.length >= Math.min(capacity, 2)) {
          await release(locks, grants.at(-Math.min(capacity, 2)))
        }
      }

      assertTokens(grants, backend)
    },
  },
  ...['local', 'remote'].map((where) => ({
    rule: `has its own TTL and a larger token after a ${where} handoff, which admits no more`,
    applies: ({ isMigrating }) => !isMigrating,
    async check({ locks, other, acquire, assertTtl, queued }, { capacity }, backend) {
      const holders = []
      if (capacity === Infinity) holders.push(await locks.acquire('a', { ttl: HOUR }))
      else while (holders.length < capacity) holders.push(await acquire(locks, { ttl: HOUR }))
      const manager = where === 'local' ? locks : other
      const first = acquire(manager, { retryDelay: 5 })
      await queued(1)
      const second = capacity === Infinity ? manager.acquire('a') : acquire(manager)
      second.catch(() => {})
      await queued(2)
      await assertPending(first, manager)

      assert.deepEqual(await release(locks, holders[0]), [true])

      await assertTtl(await first, MINUTE)
      for (const holder of holders.slice(1)) await assertTtl(holder, HOUR)
      assertTokens([...holders, await first], backend)
      await assertPending(second, manager)
    },
  })),
  {
    rule: 'reports one attempt if it was free',
    applies: ({ isMigrating }) => !isMigrating,
    async check({ locks, acquire }, { capacity }) {
      for (let count = 0; count < Math.min(capacity, 3); count++) {
        assert.equal((await acquire(locks)).acquiredOnAttempt, 1)
      }
    },
  },
  ...['local', 'remote'].map((where) => ({
    rule: `reports at least two attempts to each waiter behind a ${where} holder`,
    applies: ({ isMigrating }) => !isMigrating,
    async check({ locks, other, servers = [], acquire, queued }) {
      const holder = await (where === 'local' ? locks : other).acquire('a', { ttl: HOUR })
      await waitForHolder(servers, holder.id, holder.key)
      const waiters = Array.from({ length: 3 }, async () => {
        const lock = await acquire(locks, { retryDelay: 5 })
        await release(locks, lock)
        return lock.acquiredOnAttempt
      })
      await queued(waiters.length)
      await assertPending(Promise.race(waiters), locks)

      await holder.release()

      const attempts = await Promise.all(waiters)
      assert.ok(Math.min(...attempts) >= 2, `the waiters report ${attempts}`)
    },
  })),
]

function assertTokens(grants, { isExclusiveOnly }) {
  const tokens = grants.map(({ fencingToken }) => fencingToken)
  const isRight = (token, index) =>
    isExclusiveOnly ? token === undefined : token > (tokens[index - 1] ?? 0)
  assert.ok(tokens.every(isRight), `the tokens are ${tokens}`)
}

const hasScripts = ({ isExclusiveOnly, isMigrating }) => !isExclusiveOnly && !isMigrating

/** The ways in which a holder loses the lock `a`. */
const LOSSES = [
  {
    how: 'another process releases it',
    applies: (backend, { options }) =>
      !backend.isInProcess && !(backend.isMigrating && isShare(options)),
    revoke: ({ other }, { id }) => other.releaseLock('a', id),
  },
  { how: 'forceRelease', applies: hasScripts, revoke: ({ other }) => other.forceRelease('a') },
  {
    how: 'steal',
    applies: hasScripts,
    revoke: ({ other }) => other.request('a', { steal: true }, Boolean),
  },
  {
    how: 'adopt',
    applies: (backend, { options }) => hasScripts(backend) && !isShare(options),
    async revoke({ other }, { id }) {
      assert.equal(await other.acquire('a', { adopt: 'a stale id' }), false)
      return other.acquire('a', { adopt: id })
    },
  },
  {
    how: 'its key is deleted',
    isSilent: true,
    applies: ({ isInProcess }) => !isInProcess,
    // Redlock's repair must not find a majority in between.
    revoke: ({ servers }, { key }) => Promise.all(servers.map((one) => one.command('DEL', key))),
  },
]

async function checkLoss(context, { revoke }, needsRenewal) {
  const lock = await context.acquire(context.locks, needsRenewal && { ttl: 4500, autoExtend: true })
  const { signal } = lock
  await context.migrate()

  assert.ok(await revoke(context, membersOf(lock)[0]))

  assert.match((await aborted(signal)).message, REVOKED_MESSAGE)
  assert.deepEqual([lock.state, lock.remaining], ['lost', 0])
}

/** Calls `define` for each combination to which a rule applies. */
function forEachCase(backend, { applies = () => true }, define) {
  for (const kind of KINDS) {
    if ((kind.needsScripts && backend.isExclusiveOnly) || !applies(backend, kind)) continue
    for (const sending of Object.keys(SENDING)) define(kind, sending)
  }
}

describe('the contract', { concurrency: true }, () => {
  for (const backend of [...BACKENDS, MIGRATING]) {
    // These tests share two connections, on which concurrent operations would be batched.
    describe(`on ${backend.name}`, { concurrency: 1 }, () => {
      for (const rule of RULES) {
        forEachCase(backend, rule, (kind, sending) => {
          test(`${kind.kind} ${rule.rule} (${sending})`, LIMIT, async (t) => {
            await rule.check(await setUp(t, backend, sending, kind), kind, backend)
          })
        })
      }

      const waitsForRenewal = (loss) => loss.isSilent || backend.isPolling
      const defineLoss = (loss) =>
        forEachCase(backend, loss, (kind, sending) => {
          test(`${kind.kind} is lost after ${loss.how} (${sending})`, LIMIT, async (t) => {
            await checkLoss(await setUp(t, backend, sending, kind), loss, waitsForRenewal(loss))
          })
        })
      LOSSES.filter((loss) => !waitsForRenewal(loss)).forEach(defineLoss)
      // These take over a second each, so they are concurrent and may share a batch.
      describe('at the next renewal', { concurrency: true }, () => {
        LOSSES.filter(waitsForRenewal).forEach(defineLoss)
      })
    })
  }

  test('with minReplicas and a hung replica, no way of being granted succeeds', async (t) => {
    const primary = await startRedis(t)
    const replica = await startRedis(t, { replicaOf: primary })
    // A replica that has just synced receives writes only after its first acknowledgement.
    await primary.command('SET', 'replicated', 1)
    await eventually(() => replica.command('EXISTS', 'replicated').catch(() => 0), 'replication')

    /** Each prepares a call while the replica responds, and returns a function that completes it. */
    const handoff = async ({ acquire, queued }, holder) => {
      const lock = await holder.acquire('a', { ttl: HOUR })
      const waiting = acquire()
      await queued()
      return () => Promise.all([release(holder, lock), waiting]).then(last)
    }
    const takeOver = async ({ locks, other }, optionsFor) => {
      const { id } = await other.acquire('a', { ttl: HOUR })
      return () => locks.request('a', optionsFor(id), (lock) => lock)
    }
    const forEveryKind = {
      'at once': ({ acquire }) => acquire,
      'by a local handoff': (context) => handoff(context, context.locks),
      'by a remote handoff': (context) => handoff(context, context.other),
    }
    const ways = [
      ...KINDS.flatMap((kind) => Object.entries(forEveryKind).map((way) => [kind, ...way])),
      [KINDS[0], 'by steal', (context) => takeOver(context, () => ({ steal: true }))],
      [KINDS[0], 'by adopt', (context) => takeOver(context, (adopt) => ({ adopt }))],
    ]

    const prepare = async ([{ kind, names, options }, way, begin], sending) => {
      const keyPrefix = `${kind} ${way} ${sending}:`
      const replicated = { keyPrefix, minReplicas: 1, replicaTimeout: 2000, ...ownConnection() }
      const [locks, other] = [replicated, { keyPrefix }].map((options) =>
        SENDING[sending](managerFor(t, primary.url, options)),
      )
      const isQueued = () => primary.command('EXISTS', `dist-lock:queue:{${keyPrefix}a}`)
      const queued = () => eventually(isQueued, 'a waiter').then(() => locks.getAcquiredLock('a'))
      const acquire = () => locks.acquire(names, options)
      return [keyPrefix, await begin({ locks, other, acquire, queued })]
    }
    const calls = []
    for (const way of ways) {
      calls.push(...(await Promise.all(Object.keys(SENDING).map((one) => prepare(way, one)))))
    }
    await replica.pause()

    const outcome = (call) => call().catch((error) => error)
    const results = await Promise.all(calls.map(([, call]) => outcome(call)))
    const granted = calls.filter((_, index) => results[index].code !== 'ERR_LOCK_NOT_REPLICATED')
    assert.deepEqual(
      granted.map(([title]) => title),
      [],
    )
  })
})

test('the calls of a batched manager share a script with their companion', async (t) => {
  const server = await startRedis(t)
  const locks = batched(managerFor(t, server.url))
  await locks.acquire('connects')
  const monitor = await server.monitor()

  const { id } = await locks.acquire('a', { timeout: 0, ttl: MINUTE })
  await locks.extendLock('a', id, MINUTE)
  await locks.releaseLock('a', id)

  // A manager also checks its locks once it has subscribed, which may be between these calls.
  const isCall = (line) => /"EVALSHA".*"lock:a".*"(acquire|extend|release)"/.test(line)
  const scripts = (await monitor.lines()).filter(isCall)
  assert.deepEqual(
    scripts.map((line) => line.includes(COMPANION)),
    [true, true, true],
  )
})
