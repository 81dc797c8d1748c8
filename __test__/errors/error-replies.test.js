'use strict'

// An error reply from Redis is ERR_LOCK_REDIS with `redisCode`. Calls succeed again once the cause
// is fixed.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const net = require('node:net')
const { test } = require('node:test')
const distLock = require('../../index.js')
const { CALLS, assertLockError, eventually, failure } = require('../support/outcome.js')
const { freePort, startRedis } = require('../support/redis.js')

const LIMITS = { connectTimeout: 1500, commandTimeout: 1000 }
const PORTLESS = 'redis://127.0.0.1'

/**
 * Each case has the server options, the URL, the expected Redis code, and a function that fixes the
 * cause.
 */
const CASES = [
  {
    name: 'a wrong password',
    server: { password: 'right' },
    url: ({ port }) => `redis://:wrong@127.0.0.1:${port}`,
    redisCode: 'WRONGPASS',
    fix: (redis) => redis.command('CONFIG', 'SET', 'requirepass', 'wrong'),
  },
  {
    name: 'a user who does not exist',
    server: {},
    url: ({ port }) => `redis://nobody:wrong@127.0.0.1:${port}`,
    redisCode: 'WRONGPASS',
    fix: (redis) => redis.command('ACL', 'SETUSER', 'nobody', 'on', '>wrong', '~*', '+@all'),
  },
  {
    name: 'no password where one is needed',
    server: { password: 'right' },
    url: ({ port }) => `${PORTLESS}:${port}`,
    redisCode: 'NOAUTH',
    fix: (redis) => redis.command('CONFIG', 'SET', 'requirepass', ''),
  },
  {
    name: 'no password where the default user is off',
    server: { users: { default: 'off' } },
    url: ({ port }) => `${PORTLESS}:${port}`,
    redisCode: 'NOAUTH',
    fix: (redis) => redis.command('ACL', 'SETUSER', 'default', 'on', 'nopass', 'allkeys', '+@all'),
  },
  {
    name: 'a user who was turned off',
    server: { users: { ada: 'off >secret ~* &* +@all' } },
    url: ({ port }) => `redis://ada:secret@127.0.0.1:${port}`,
    redisCode: 'WRONGPASS',
    fix: (redis) => redis.command('ACL', 'SETUSER', 'ada', 'on'),
  },
  {
    name: 'a user who may not run scripts',
    server: { users: { ada: 'on >secret ~* &* +@all -@scripting -hmget' } },
    url: ({ port }) => `redis://ada:secret@127.0.0.1:${port}`,
    redisCode: 'NOPERM',
    fix: (redis) => redis.command('ACL', 'SETUSER', 'ada', '+@all'),
  },
  {
    name: 'a user who may not use these keys',
    server: { users: { ada: 'on >secret ~other:* &* +@all' } },
    url: ({ port }) => `redis://ada:secret@127.0.0.1:${port}`,
    redisCode: 'NOPERM',
    fix: (redis) => redis.command('ACL', 'SETUSER', 'ada', 'allkeys'),
  },
  {
    name: 'a database that does not exist',
    server: {},
    url: ({ port }) => `${PORTLESS}:${port}/99`,
    redisCode: 'ERR',
  },
]

for (const { name, server, url, redisCode, fix } of CASES) {
  test(`${name}: each call fails at once with ${redisCode}`, async (t) => {
    const locks = distLock(url(await startRedis(t, server)))

    const errors = await Promise.all(CALLS.map(({ start }) => failure(start(locks), 500)))

    for (const [at, { resource }] of CALLS.entries()) {
      const code = 'ERR_LOCK_REDIS'
      assertLockError(errors[at], { code, redisCode, cause: redisCode, resource })
    }
  })

  if (!fix) continue

  test(`${name}: calls succeed as soon as the cause is fixed`, async (t) => {
    const redis = await startRedis(t, server)
    const locks = distLock(url(redis))
    await failure(locks.acquire('a'), 500)

    await fix(redis)

    const lock = await locks.acquire('a')
    assert.equal((await locks.getAcquiredLock('a')).id, lock.id)
    assert.equal(await lock.release(), true)
  })
}

for (const login of ['', 'default:secret@']) {
  const how = login ? 'with a password' : 'without a password'

  test(`protected mode is reported at once, ${how}`, async (t) => {
    // A server in protected mode sends this reply to clients on other hosts.
    const server = net.createServer((socket) => {
      socket.on('error', () => {})
      socket.end('-DENIED Redis is running in protected mode because no password is set.\r\n')
    })
    t.after(() => server.close())
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const locks = distLock(`redis://${login}127.0.0.1:${server.address().port}`)

    const error = await failure(locks.acquire('a'), 500)

    const details = { redisCode: 'DENIED', cause: 'DENIED', resource: 'a' }
    assertLockError(error, { code: 'ERR_LOCK_REDIS', ...details })
  })

  test(`a call waits for a server at maxclients and reports that cause, ${how}`, async (t) => {
    const server = await startRedis(t, { users: { default: 'on nopass ~* &* +@all' } })
    await server.command('CONFIG', 'SET', 'maxclients', 1)
    const url = `redis://${login}127.0.0.1:${server.port}`

    const error = await failure(distLock(url, LIMITS).acquire('a'), LIMITS.connectTimeout)
    const waiting = distLock(url).acquire('b')
    await server.command('CONFIG', 'SET', 'maxclients', 100)

    // The error reply may be lost when Redis closes the connection.
    const cause = /max number of clients|closed|reset|broken pipe/i
    assertLockError(error, { code: 'ERR_LOCK_UNREACHABLE', cause, resource: 'a' })
    assert.equal(await (await waiting).release(), true)
  })
}

test('NOPERM for one key does not fail calls for other keys in the same tick', async (t) => {
  const redis = await startRedis(t, { users: { ada: 'on >secret ~lock:* &* +@all' } })
  const url = `redis://ada:secret@127.0.0.1:${redis.port}`
  const allowed = distLock(url, LIMITS)
  const forbidden = distLock(url, { ...LIMITS, keyPrefix: 'other:' })
  await allowed.getAcquiredLock('before')

  const [before, refused, after] = await Promise.allSettled([
    allowed.acquire('a'),
    forbidden.acquire('b'),
    allowed.acquire('c'),
  ])

  assert.equal(refused.reason?.redisCode, 'NOPERM')
  assert.equal(before.reason, undefined)
  assert.equal(after.reason, undefined)
})

test('calls fail with READONLY on a demoted primary, and succeed once it is promoted again', async (t) => {
  const redis = await startRedis(t)
  const locks = distLock(redis.url, LIMITS)
  const [released, extended] = await Promise.all([locks.acquire('r'), locks.acquire('e')])
  await redis.command('REPLICAOF', '127.0.0.1', await freePort())

  const refused = { acquire: locks.acquire('a'), r: released.release(), e: extended.extend(60000) }
  // They may fail in any order, and none may be left unhandled meanwhile.
  await Promise.all(Object.values(refused).map((call) => failure(call, 500)))
  for (const [resource, call] of Object.entries(refused)) {
    assertLockError(await failure(call, 500), {
      code: 'ERR_LOCK_REDIS',
      redisCode: 'READONLY',
      cause: 'READONLY',
      resource: resource === 'acquire' ? 'a' : resource,
    })
  }
  await redis.command('REPLICAOF', 'NO', 'ONE')

  await eventually(async () => !(await redis.command('EXISTS', released.key)), 'it is released')
  assert.equal(await extended.extend(60000), true)
  assert.equal((await locks.acquire('a')).owner, '')
})

test('a read-only replica allows reads, and fails all other calls at once with READONLY', async (t) => {
  const primary = await startRedis(t)
  const replica = await startRedis(t, { replicaOf: primary })
  const isSynced = async () => /master_link_status:up/.test(await replica.command('INFO'))
  await eventually(isSynced, 'the initial sync')
  const lock = await distLock(primary.url).acquire('held')
  const locks = distLock(replica.url, LIMITS)

  for (const call of [locks.acquire('a'), locks.acquire('a', { timeout: 0 })]) {
    const details = { redisCode: 'READONLY', cause: 'READONLY', resource: 'a' }
    assertLockError(await failure(call, 500), { code: 'ERR_LOCK_REDIS', ...details })
  }
  const seen = async () => (await locks.getAcquiredLock('held'))?.id === lock.id
  await eventually(seen, 'the lock in the replica')
  for (const call of [
    () => locks.releaseLock('held', lock.id),
    // The primary would return `false` for these, but a replica may be stale.
    () => locks.releaseLock('held', 'another'),
    () => locks.extendLock('held', 'another', 5000),
    () => locks.acquire('held', { timeout: 0 }),
    () => locks.acquire(['held', 'b'], { timeout: 0 }),
    // A replica cannot queue waiters.
    () => locks.info(),
  ]) {
    assert.equal((await failure(call(), 500)).redisCode, 'READONLY')
  }

  assert.equal(await lock.release(), true)
})

test('an out-of-memory server rejects an acquire but allows a release', async (t) => {
  const redis = await startRedis(t)
  const locks = distLock(redis.url, LIMITS)
  const lock = await locks.acquire('held')
  await redis.command('CONFIG', 'SET', 'maxmemory', '1')

  const error = await failure(locks.acquire('a'), 500)

  assertLockError(error, {
    code: 'ERR_LOCK_REDIS',
    redisCode: 'OOM',
    cause: 'OOM',
    resource: 'a',
  })
  assert.equal(await lock.release(), true)
  assert.equal(await redis.command('EXISTS', 'lock:a'), 0)
})

test('a server that runs a long script fails calls with BUSY, and then recovers', async (t) => {
  const redis = await startRedis(t)
  await redis.command('CONFIG', 'SET', 'busy-reply-threshold', '1')
  const locks = distLock(redis.url, { connectTimeout: 1000, commandTimeout: 5000 })
  await locks.getAcquiredLock('before')
  const other = await redis.connect()
  const looping = other.command('EVAL', 'while true do end', 0).catch(() => {})
  await eventually(() => repliesWith(redis, /BUSY/), 'busy')

  const outcome = locks.acquire('a', { timeout: 2000 })
  const error = await failure(outcome, 2000)
  await redis.command('SCRIPT', 'KILL')
  await looping
  other.close()

  assert.equal(error.code, 'ERR_LOCK_REDIS')
  assert.equal(error.redisCode, 'BUSY')
  assert.equal((await locks.acquire('a')).owner, '')
})

/** Makes the server reload its data for about `seconds`, and waits until it reports LOADING. */
async function startLoading(redis, seconds) {
  await redis.command('CONFIG', 'SET', 'loading-process-events-interval-bytes', '1024')
  const fill = 'for i = 1, 4000 do redis.call("SET", "filler" .. i, string.rep("x", 200)) end'
  await redis.command('EVAL', fill, 0)
  await redis.command('CONFIG', 'SET', 'key-load-delay', (seconds * 1e6) / 4000)
  const own = await redis.connect()
  const done = own.command('DEBUG', 'RELOAD').finally(() => own.close())
  await eventually(() => repliesWith(redis, /LOADING/), 'loading')
  return { done }
}

/** Whether the server replies with an error that matches `pattern`. */
function repliesWith(redis, pattern) {
  const reply = redis.command('GET', 'x')
  return reply.then(
    () => false,
    (error) => pattern.test(error.message),
  )
}

const LOADABLE = { args: ['--enable-debug-command', 'yes'] }

test('a server that loads its data for too long is ERR_LOCK_REDIS with LOADING', async (t) => {
  const redis = await startRedis(t, LOADABLE)
  const locks = distLock(redis.url, { connectTimeout: 1000, commandTimeout: 5000 })
  await locks.getAcquiredLock('before')
  const loading = await startLoading(redis, 4)

  const errors = await Promise.all(CALLS.map(({ start }) => failure(start(locks), 1000)))

  for (const error of errors) {
    assert.deepEqual([error.code, error.redisCode], ['ERR_LOCK_REDIS', 'LOADING'])
  }
  await loading.done
})

test('a call waits for a loading server, on a new or an existing connection', async (t) => {
  const redis = await startRedis(t, LOADABLE)
  const connected = distLock(redis.url)
  const held = await connected.acquire('held')
  await startLoading(redis, 0.8)

  const unconnected = distLock(redis.url, { commandTimeout: 4000 })
  const [lock, released] = await Promise.all([unconnected.acquire('a'), held.release()])

  assert.equal(await redis.command('HGET', 'lock:a', 'id'), lock.id)
  assert.equal(released, true)
})
