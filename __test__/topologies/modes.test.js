'use strict'

// If the queue is unavailable, a manager polls as version 2 did, and info() reports that.
//
// Known limits that do not affect safety:
// - If a Cluster node refuses only SUBSCRIBE, a `retryDelay` above 50 ms costs a waiter most of its turns.
// - A Cluster user with only version 2's permissions causes one refused command per second for a TTL after
//   each call.

const assert = require('node:assert/strict')
const { beforeEach, test } = require('node:test')
const distLock = require('../..')
const { startGateway } = require('../support/gateway.js')
const { eventually } = require('../support/outcome.js')
const { freePort, sharedRedis, startRedis } = require('../support/redis.js')

/** Users that cannot use the queue, and what the reported reason must contain. */
const POLLING_USERS = {
  'restricted to lock:* keys': {
    rules: 'on >secret ~lock:* &* +@all',
    reason: /NOPERM|permission/i,
  },
  'without PUBLISH': {
    rules: 'on >secret ~* &* +@all -publish',
    reason: /publish|can't run this command/i,
  },
  'without channel permissions': {
    rules: 'on >secret ~* resetchannels +@all',
    reason: /channel|permission/i,
  },
  'without SUBSCRIBE': {
    rules: 'on >secret ~* &* +@all -subscribe',
    reason: /subscribe/i,
  },
}
const names = Object.keys(POLLING_USERS).map((_, index) => `user${index}`)
const users = Object.fromEntries(
  Object.values(POLLING_USERS).map(({ rules }, index) => [names[index], rules]),
)

const redis = sharedRedis({ users })
beforeEach(() => redis.command('FLUSHALL'))

/** Creates a manager with its own connection for one of the users. */
function managerForUser(username, options) {
  const { host, port } = redis
  return distLock({ host, port, username, password: 'secret' }, options)
}

/** Acquires the lock repeatedly and records the highest number of simultaneous holders. */
async function takeTurns(locks, usage, turns) {
  for (let turn = 0; turn < turns; turn++) {
    const lock = await locks.acquire('a')
    usage.inside += 1
    usage.most = Math.max(usage.most, usage.inside)
    await new Promise(setImmediate)
    usage.inside -= 1
    usage.turns += 1
    assert.equal(await lock.release(), true)
  }
}

test('an unrestricted server uses queue mode', async () => {
  assert.deepEqual(await distLock(redis.url).info(), { mode: 'queue' })
})

test('memory: uses queue mode', async () => {
  assert.deepEqual(await distLock('memory:').info(), { mode: 'queue' })
})

test('info() accepts a callback', async () => {
  const locks = distLock(redis.url)

  const outcome = await new Promise((resolve) => {
    assert.equal(
      locks.info((...args) => resolve(args)),
      undefined,
    )
  })

  assert.deepEqual(outcome, [null, { mode: 'queue' }])
  assert.throws(() => locks.info(5), { name: 'TypeError', message: 'callback is not a function' })
})

test('info() fails if the server is unreachable', async () => {
  const locks = distLock(`redis://127.0.0.1:${await freePort()}`, { connectTimeout: 200 })

  await assert.rejects(locks.info(), { name: 'LockError', code: 'ERR_LOCK_UNREACHABLE' })
})

test('info() leaves no persistent key except the fencing counter', async () => {
  await distLock(redis.url).info()

  assert.deepEqual(await redis.lockKeys(), [])
})

for (const [index, [who, { reason }]] of Object.entries(POLLING_USERS).entries()) {
  const locks = (options) => managerForUser(names[index], options)

  test(`a user ${who} gets polling mode, and info() gives the reason`, async () => {
    const info = await locks().info()

    assert.deepEqual(Object.keys(info), ['mode', 'reason'])
    assert.equal(info.mode, 'classic')
    assert.match(info.reason, reason)
    assert.doesNotMatch(info.reason, /user_script/, 'script internals are not shown')
  })

  test(`a user ${who} can acquire, read, extend and release a lock`, async () => {
    const manager = locks()
    const lock = await manager.acquire('a', 'me')

    assert.equal(await manager.acquire('a', { maxRetries: 0 }), false)
    assert.equal((await manager.getAcquiredLock('a')).owner, 'me')
    assert.equal(await lock.extend(60000), true)
    assert.ok((await redis.command('PTTL', 'lock:a')) > 30000)
    assert.equal(await lock.release(), true)
    assert.deepEqual(await redis.lockKeys(), [])
  })

  test(`a user ${who} waits for a lock until it is free`, async () => {
    const held = await distLock(redis.url).acquire('a')
    const [fast, slow] = [locks({ retryDelay: 5 }), locks({ retryDelay: 5 })]
    const waiting = [fast.acquire('a'), slow.acquire('a')]
    assert.equal(await fast.acquire('a', { maxRetries: 3 }), false)

    await held.release()

    const served = waiting.map(async (waiter) => (await waiter).release())
    assert.deepEqual(await Promise.all(served), [true, true])
  })

  test(`a user ${who} and queue-mode processes exclude each other`, async () => {
    const usage = { inside: 0, most: 0, turns: 0 }
    const managers = [
      locks({ retryDelay: 2 }),
      distLock(redis.url),
      distLock(`unix://${redis.path}`),
    ]

    await Promise.all(managers.map((manager) => takeTurns(manager, usage, 30)))

    assert.deepEqual(usage, { inside: 0, most: 1, turns: 90 })
  })
}

test('a waiter polls if the Pub/Sub connection cannot be opened', async (t) => {
  const server = await startRedis(t)
  const held = await distLock(`unix://${server.path}`).acquire('a')
  const locks = distLock(server.url, { retryDelay: 5 })
  // This opens all connections.
  assert.equal(await locks.acquire('a', { timeout: 1000 }), false)
  const channels = () => server.command('PUBSUB', 'CHANNELS')
  await eventually(async () => (await channels()).length === 2, 'holder and waiter have subscribed')
  const clients = (await server.command('CLIENT', 'LIST')).trim().split('\n')
  await server.command('CONFIG', 'SET', 'maxclients', clients.length - 2)
  assert.equal(await server.command('CLIENT', 'KILL', 'TYPE', 'pubsub'), 2)
  const waiting = locks.acquire('a')
  await locks.getAcquiredLock('a round trip')

  await held.release()

  assert.equal(await (await waiting).release(), true)
  const { mode, reason } = await locks.info()
  assert.equal(mode, 'classic')
  // Redis may close the connection before its error is received.
  assert.match(reason, /max number of clients|reach Redis/)
})

test('a waiter that loses its queue permissions either acquires the lock or fails with an error', async () => {
  await redis.command('ACL', 'SETUSER', 'changing', 'on', '>secret', '~*', '&*', '+@all')
  const held = await distLock(redis.url).acquire('a')
  const locks = managerForUser('changing', { retryDelay: 5 })
  const waiting = locks.acquire('a').catch((error) => error)
  const isQueued = async () => (await redis.command('EXISTS', 'dist-lock:queue:{lock:a}')) === 1
  await eventually(isQueued, 'in the queue')

  await redis.command('ACL', 'SETUSER', 'changing', 'resetchannels', 'resetkeys', '~lock:*')
  await held.release()

  const outcome = await waiting
  if (outcome instanceof Error) assert.equal(outcome.code, 'ERR_LOCK_REDIS')
  else assert.equal(await outcome.release(), true)
  assert.ok(await distLock(redis.url).acquire('a', { timeout: 10000 }), 'the lock was leaked')
})

test('info() fails if the handshake fails', async () => {
  const locks = distLock({ host: redis.host, port: redis.port, db: 99 })

  await assert.rejects(locks.info(), { code: 'ERR_LOCK_REDIS', message: /DB index/ })
})

test('info() fails if the handshake starts failing after a reconnect', async (t) => {
  const server = await startRedis(t, { users: { ada: 'on >secret ~* &* +@all' } })
  const locks = distLock(`redis://ada:secret@${server.host}:${server.port}/3`)
  await locks.info()

  await server.command('ACL', 'SETUSER', 'ada', '-select')
  await server.command('CLIENT', 'KILL', 'USER', 'ada')

  await assert.rejects(locks.info(), { redisCode: 'NOPERM' })
})

test('a single failed subscription does not select polling mode', async (t) => {
  let subscriptions = 0
  const hangsUp = ([command]) =>
    command === 'SUBSCRIBE' && ++subscriptions === 1 ? 'hang up' : undefined
  const gateway = await startGateway(t, redis, hangsUp)

  assert.equal((await distLock(gateway.url).info()).mode, 'queue')
})
