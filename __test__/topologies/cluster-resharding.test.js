'use strict'

// A Redis Cluster whose slots are migrated while their locks have holders and waiters.
//
// Known limits that do not affect safety:
// - During a migration, `forceRelease` fails, waiters are not listed, and they may lose their
//   order. A waiter that gives up keeps its queue entry, and delays its process's later calls for that lock,
//   until the migration ends.
// - `query` fails on a migrating shared lock or foreign key. It can miss a lock that moves during the scan,
//   or that moved to a node without slots.

const assert = require('node:assert/strict')
const { after, afterEach, before, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const { startCluster } = require('../support/cluster.js')
const { managerFor } = require('../support/manager.js')
const { eventually } = require('../support/outcome.js')

let cluster
const starting = startCluster({ after }, { spare: 1 })
before(async () => (cluster = await starting))

afterEach(async () => {
  for (const node of await cluster.owners()) {
    assert.deepEqual(await node.lockKeys(), []) // Also asserts that all other keys expire.
  }
})

/** Acquires a lock with one manager and queues waiters from both, in a known order. */
async function heldAndWaitedFor([one, other], name, waiters = 3) {
  const key = `lock:${name}`
  const held = await one.acquire(name)
  const node = await cluster.ownerOf(key, await cluster.owners())
  const order = []
  const waiting = []
  for (let number = 0; number < waiters; number++) {
    const locks = number % 2 ? one : other
    const taken = locks.acquire(name).then(async (lock) => {
      order.push(number)
      assert.equal(await lock.release(), true)
      return lock.fencingToken
    })
    waiting.push(taken)
    const queued = () => node.command('ZCOUNT', `dist-lock:queue:{${key}}`, 0, '+inf')
    await eventually(async () => (await queued()) === number + 1, `${number + 1} in the queue`)
  }
  return { held, order, all: Promise.all(waiting) }
}

const inOrder = (count) => Array.from({ length: count }, (_, number) => number)
const grows = (tokens) => tokens.every((token, at) => at === 0 || token > tokens[at - 1])

test('a lock and its waiters move with a migrated slot', async () => {
  const managers = cluster.twoManagers()
  const [name] = await cluster.namesOn([cluster.primaries[0]])
  const { held, order, all } = await heldAndWaitedFor(managers, name)

  await cluster.move(`lock:${name}`, cluster.spares[0])

  assert.equal(await managers[1].acquire(name, { maxRetries: 0 }), false)
  assert.equal((await managers[1].getAcquiredLock(name)).id, held.id)
  assert.equal(await held.extend(30000), true)
  assert.equal(await held.release(), true)
  const tokens = await all
  assert.deepEqual(order, inOrder(3))
  assert.ok(grows([held.fencingToken, ...tokens]), 'tokens')
  await cluster.move(`lock:${name}`, cluster.primaries[0])
})

for (const [what, keysOf] of Object.entries({
  'before its keys': () => [],
  'after its lock': (name) => [`lock:${name}`],
  'after its queue': (name) => [`dist-lock:queue:{lock:${name}}`],
  'after all its keys': () => undefined,
})) {
  test(`during a slot migration, ${what}, the holder keeps the lock and nobody else gets it`, async () => {
    const managers = cluster.twoManagers()
    const [name] = await cluster.namesOn([cluster.primaries[1]])
    const { held, order, all } = await heldAndWaitedFor(managers, name)
    const move = await cluster.beginMove(`lock:${name}`, cluster.spares[0])
    await move.moveKeys(keysOf(name))

    const contender = managers[1].acquire(name, { timeout: 1500 }).catch(({ code }) => code)
    assert.equal(await held.extend(30000), true)
    assert.equal((await managers[1].getAcquiredLock(name)).id, held.id)
    const outcome = await contender
    assert.ok(outcome === false || outcome === 'ERR_LOCK_REDIS', String(outcome))
    assert.equal(await held.release(), true)
    assert.equal(await held.release(), false)
    await move.moveKeys()
    await move.end()

    const tokens = await all
    assert.deepEqual(order, inOrder(3))
    assert.ok(grows([held.fencingToken, ...tokens]), 'tokens')
    await cluster.move(`lock:${name}`, cluster.primaries[1])
  })
}

test('during a slot migration, a lock is renewed and its holder detects a release by another process', async () => {
  const [one, other] = cluster.twoManagers()
  const [name] = await cluster.namesOn([cluster.primaries[1]])
  const key = `lock:${name}`
  // Once request() has been granted, the process is subscribed.
  await one.request(name, () => {})
  const renewed = await one.acquire(name, { ttl: 2000, autoExtend: true })
  const move = await cluster.beginMove(key, cluster.spares[0])

  assert.equal(await other.extendLock(name, renewed.id, 60_000), true)
  await eventually(() => renewed.remaining < 1500, 'a renewal is due')
  await eventually(() => renewed.remaining > 1500, 'it was renewed')
  assert.ok((await cluster.primaries[1].command('PTTL', key)) > 30_000)

  // With this TTL, no renewal happens in time to detect the loss.
  assert.equal(await renewed.extend(600_000), true)
  assert.equal(await other.releaseLock(name, renewed.id), true)
  await eventually(() => renewed.state === 'lost', 'the holder detects the loss')
  await move.moveKeys()
  await move.end()
  await cluster.move(key, cluster.primaries[1])
})

test('during a slot migration, a share is extended, but its release waits', async () => {
  const [locks] = cluster.twoManagers({ connectTimeout: 1500 })
  const [name] = await cluster.namesOn([cluster.primaries[1]])
  const shared = await locks.acquire(name, { mode: 'shared' })
  const move = await cluster.beginMove(`lock:${name}`, cluster.spares[0])
  await move.moveKeys([`lock:${name}`])

  assert.equal(await shared.extend(30000), true)
  await assert.rejects(shared.release(), { redisCode: 'TRYAGAIN' })
  await move.moveKeys()
  await move.end()

  // The release is retried in the background.
  await eventually(async () => (await locks.getAcquiredLock(name)) === null, 'released')
  await cluster.move(`lock:${name}`, cluster.primaries[1])
})

test('during a slot migration, each share keeps its own expiry, and the key the longest', async () => {
  const [one, other] = cluster.twoManagers()
  const node = cluster.primaries[1]
  const [name] = await cluster.namesOn([node])
  const permit = (options) => one.acquire(name, { permits: 3, ...options })
  const [long, renewed] = [
    await permit({ ttl: 600_000 }),
    await permit({ ttl: 2000, autoExtend: true }),
  ]
  const field = async (name) => parseInt(await node.command('HGET', long.key, name))
  const firstExpiry = await field(`=${renewed.id}`)
  const short = await permit({ ttl: 600_000 })
  const move = await cluster.beginMove(long.key, cluster.spares[0])

  assert.equal(await other.extendLock(name, short.id, 3), true)
  assert.equal(await field('ends'), await field(`=${short.id}`))
  await eventually(async () => (await field(`=${renewed.id}`)) > firstExpiry + 2000, 'renewals')

  assert.equal(renewed.state, 'held')
  assert.equal(await other.extendLock(name, short.id, 60_000), false)
  assert.ok((await node.command('PTTL', long.key)) > 500_000)
  await move.moveKeys()
  await move.end()
  const next = await other.acquire(name, { permits: 3, timeout: 0 })
  for (const lock of [long, renewed, next]) assert.equal(await lock.release(), true)
  await cluster.move(long.key, node)
})

test("during a slot migration, no operation fails halfway while the lock's keys are still on the source", async () => {
  const [one, other] = cluster.twoManagers()
  const [name] = await cluster.namesOn([cluster.primaries[1]])
  const held = await one.acquire(name)
  const reader = other.request(name, { mode: 'shared' }, () => 'read')
  const queue = `dist-lock:queue:{lock:${name}}`
  await eventually(() => cluster.primaries[1].command('EXISTS', queue), 'the reader waits')
  const move = await cluster.beginMove(`lock:${name}`, cluster.spares[0])

  const both = Promise.all([held.release(), one.getAcquiredLock(name)])
  both.catch(() => {})
  const isHeld = () => cluster.primaries[1].command('EXISTS', `lock:${name}`).catch(() => 0)
  await eventually(async () => !(await isHeld()), 'it is released')
  await move.moveKeys()
  await move.end()

  assert.equal((await both)[0], true)
  assert.equal(await reader, 'read')
  await cluster.move(`lock:${name}`, cluster.primaries[1])
})

test('waiters keep waiting for a held lock however long a slot migration takes', async () => {
  const managers = cluster.twoManagers({ connectTimeout: 1000 })
  const [name] = await cluster.namesOn([cluster.primaries[1]])
  const { held, all } = await heldAndWaitedFor(managers, name)
  const move = await cluster.beginMove(`lock:${name}`, cluster.spares[0])
  await move.moveKeys([`dist-lock:queue:{lock:${name}}`])
  const late = managers[1].acquire(name)

  const outcome = await Promise.race([all, late, sleep(3000)]).catch((error) => error)
  assert.equal(outcome, undefined)
  await move.moveKeys()
  await move.end()
  assert.equal(await held.release(), true)

  await all
  assert.equal(await (await late).release(), true)
  await cluster.move(`lock:${name}`, cluster.primaries[1])
})

test('during a slot migration, locks are listed and an acquire that times out returns false', async () => {
  const managers = cluster.twoManagers()
  const [name] = await cluster.namesOn([cluster.primaries[1]])
  const { held, all } = await heldAndWaitedFor(managers, name, 1)
  const move = await cluster.beginMove(`lock:${name}`, cluster.spares[0])
  await move.moveKeys([`dist-lock:queue:{lock:${name}}`])

  for (const timeout of [0, 1000]) {
    assert.equal(await managers[1].acquire(name, { timeout }), false)
  }
  const listed = (await managers[1].query()).held.filter((lock) => lock.name === name)
  assert.equal(listed.length, 1)

  assert.equal(await held.release(), true)
  await move.moveKeys()
  await move.end()
  await all
  await cluster.move(`lock:${name}`, cluster.primaries[1])
})

test('a lock in an empty migrating slot is granted once the migration ends', async () => {
  const [locks] = cluster.twoManagers()
  const [name] = await cluster.namesOn([cluster.primaries[2]], 'lock:empty')
  const move = await cluster.beginMove(`lock:empty${name}`, cluster.spares[0])

  const waiting = locks.acquire(`empty${name}`)
  const early = await locks
    .acquire(`empty${name}`, { timeout: 1500 })
    .catch(({ redisCode }) => redisCode)
  assert.equal(early, 'TRYAGAIN')
  await move.moveKeys()
  await move.end()

  assert.equal(await (await waiting).release(), true)
  await cluster.move(`lock:empty${name}`, cluster.primaries[2])
})

test('mutual exclusion holds under contention while slots migrate back and forth', async () => {
  const managers = cluster.twoManagers()
  const names = await cluster.namesOn([cluster.primaries[0], cluster.primaries[1]], 'lock:turns')
  const inside = new Map()
  let turns = 0
  let isDone = false
  const takeTurns = async (locks, name) => {
    while (!isDone) {
      const lock = await locks.acquire(`turns${name}`)
      assert.equal(inside.get(name) ?? 0, 0, name)
      inside.set(name, 1)
      await new Promise(setImmediate)
      inside.set(name, 0)
      turns += 1
      assert.equal(await lock.release(), true)
    }
  }
  const all = managers.flatMap((locks) =>
    names.flatMap((name) => [takeTurns(locks, name), takeTurns(locks, name)]),
  )

  for (let round = 0; round < 3; round++) {
    for (const [at, name] of names.entries()) {
      const before = turns
      await cluster.move(`lock:turns${name}`, cluster.spares[0])
      await cluster.move(`lock:turns${name}`, cluster.primaries[at])
      await eventually(() => turns > before + 4, 'the contenders make progress')
    }
  }
  isDone = true
  await Promise.all(all)
})

test('in polling mode, an acquire right after a release succeeds during a slot migration', async (t) => {
  const permissions =
    '-@all +eval +evalsha +exists +hmset +pexpire +hget +hmget +del +cluster|slots +asking'
  for (const node of cluster.nodes) {
    await node.command('ACL', 'SETUSER', 'few', 'on', '>pw', '~lock:*', ...permissions.split(' '))
  }
  const locks = managerFor(t, { ...cluster.source, username: 'few', password: 'pw' })
  const [name] = await cluster.namesOn([cluster.primaries[0]], 'lock:few')
  const held = await locks.acquire(`few${name}`)
  const move = await cluster.beginMove(held.key, cluster.spares[0])

  const [isReleased, next] = await Promise.all([held.release(), locks.acquire(`few${name}`)])

  assert.deepEqual([isReleased, await next.release()], [true, true])
  await move.moveKeys()
  await move.end()
  await cluster.move(held.key, cluster.primaries[0])
})
