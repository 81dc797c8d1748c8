'use strict'

// Guarantee 4 of docs/guarantees.md: each holder's fencing token is larger than all earlier ones,
// as long as either the data or the clock of Redis survives.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { before, beforeEach, test } = require('node:test')
const { promisify } = require('node:util')
const distLock2 = require('dist-lock-2')
const distLock = require('../..')
const { clientKinds } = require('../support/clients.js')
const { runChild } = require('../support/child.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis, startRedis } = require('../support/redis.js')
const { startPatchedRedis } = require('../support/patched-redis.js')
const { queued } = require('../support/queue.js')

let locks
const redis = sharedRedis()
before(async () => {
  await redis.started
  locks = distLock(redis.url)
})
beforeEach(() => redis.command('FLUSHALL'))

const numbers = (count) => Array.from({ length: count }, (_, index) => index)

/** Acquires and releases a lock, and returns its fencing token. */
async function token(manager = locks, name = 'a') {
  const lock = await manager.acquire(name)
  await lock.release()
  return lock.fencingToken
}

function assertIncreasing(tokens) {
  for (const [at, token] of tokens.entries()) {
    assert.ok(Number.isSafeInteger(token), `${token}`)
    assert.ok(at === 0 || token > tokens[at - 1], `${tokens[at - 1]} was followed by ${token}`)
  }
}

/** Events that may reset the fencing counter. */
const RESETS = {
  'no event': () => {},
  FLUSHALL: (server) => server.command('FLUSHALL'),
  'DEL dist-lock:fence': async (server) => {
    assert.equal(await server.command('DEL', 'dist-lock:fence'), 1)
  },
  'SCRIPT FLUSH': (server) => server.command('SCRIPT', 'FLUSH'),
  'a restart': (server) => server.restart(),
}

test('an invalid fencing counter is discarded', async () => {
  for (const wrong of ['9007199254740991', '99999999999999999999', 'inf', '1e300', 'a text', '']) {
    await redis.command('SET', 'dist-lock:fence', wrong)
    const tokens = [await token(), await token()]
    await redis.command('SET', 'dist-lock:fence', wrong)
    const together = await Promise.all(numbers(20).map((name) => locks.acquire(`b${name}`)))
    tokens.push(...together.map(({ fencingToken }) => fencingToken))
    await Promise.all(together.map((lock) => lock.release()))

    assertIncreasing(tokens)
  }
})

for (const [what, reset] of Object.entries(RESETS)) {
  test(`tokens increase after ${what}`, async (t) => {
    const server = await startRedis(t)
    const manager = distLock(server.url)
    const before = await token(manager)

    await reset(server)

    assertIncreasing([before, await token(manager)])
  })
}

test('tokens increase across handoffs within and between connections', async () => {
  const managers = [locks, distLock(`unix://${redis.path}`)]
  const held = await locks.acquire('a')
  const tokens = [held.fencingToken]
  const turns = numbers(20).map(async (index) => {
    const lock = await managers[index % 2].acquire('a')
    tokens.push(lock.fencingToken)
    assert.equal(Number(await redis.command('HGET', 'lock:a', 'fence')), lock.fencingToken)
    await lock.release()
  })

  await held.release()
  await Promise.all(turns)

  assert.equal(tokens.length, 21)
  assertIncreasing(tokens)
})

test('tokens increase across processes', async (t) => {
  const tokens = [await token()]
  for (let turn = 0; turn < 2; turn++) {
    const child = runChild(t, { url: redis.url }, async ({ distLock, send, url }) => {
      const lock = await distLock(url).acquire('a')
      send('token', lock.fencingToken)
      await lock.release()
    })
    const [, theirs] = await child.waitFor('token')
    await child
    tokens.push(theirs, await token())
  }

  assertIncreasing(tokens)
})

test('tokens increase across resources', async () => {
  assertIncreasing([await token(locks, 'a'), await token(locks, 'b'), await token(locks, 'a')])
})

test('locks acquired in one tick have distinct tokens', async () => {
  const held = await Promise.all(numbers(200).map((index) => locks.acquire(`a${index}`)))

  assert.equal(new Set(held.map(({ fencingToken }) => fencingToken)).size, 200)
})

test('tokens increase after a lock has expired', async () => {
  const { fencingToken } = await locks.acquire('a', { ttl: 1000 })

  assertIncreasing([fencingToken, await token()])
})

test('tokens increase after a lock key is deleted', async () => {
  const { fencingToken } = await locks.acquire('a')
  const waiting = token()
  await redis.command('DEL', 'lock:a')

  assertIncreasing([fencingToken, await waiting])
})

test('tokens increase after a version 2 holder', async (t) => {
  const before = await token()
  const kind = clientKinds.find(({ name }) => name === 'redis-3.1')
  const old = distLock2(kind.open(t, { host: '127.0.0.1', port: redis.port }))
  const theirs = await promisify(old.acquire)('a')
  const waiting = token()

  await promisify(theirs.release)()

  assertIncreasing([before, await waiting])
})

test('extending a lock keeps its token', async () => {
  const lock = await locks.acquire('a')
  const before = lock.fencingToken

  await lock.extend(60000)

  assert.equal(lock.fencingToken, before)
  assert.equal(await redis.command('HGET', 'lock:a', 'fence'), String(before))
})

test('renewing a lock keeps its token', async () => {
  const lock = await locks.acquire('a', { ttl: 1500, autoExtend: true })
  const { fencingToken } = lock

  await redis.renewed('lock:a')

  assert.equal(lock.fencingToken, fencingToken)
  assert.equal(await redis.command('HGET', 'lock:a', 'fence'), String(fencingToken))
  await lock.release()
})

test('a released lock still reports its token', async () => {
  const lock = await locks.acquire('a')
  const before = lock.fencingToken

  await lock.release()

  assert.equal(lock.fencingToken, before)
})

test('an acquire whose reply was lost has the token that is in Redis', async (t) => {
  const proxy = await startProxy(t, redis)
  const behind = distLock(proxy.url, { commandTimeout: 5000 })
  await behind.getAcquiredLock('a round trip')
  proxy.mode = 'swallow replies'
  const acquired = behind.acquire('a')
  await once(proxy, 'reply')
  const granted = await redis.command('HGET', 'lock:a', 'fence')
  proxy.mode = 'pass'
  proxy.hangUp()

  assert.equal(String((await acquired).fencingToken), granted)
})

test('fencingToken is not an own property', async () => {
  const lock = await locks.acquire('a')

  assert.ok('fencingToken' in lock)
  assert.ok(!Object.keys(lock).includes('fencingToken'))
  assert.ok(!JSON.stringify(lock).includes(String(lock.fencingToken)))
})

// Simulates a Redis whose data survived a clock reset: its time has fewer digits than the last
// token.

const IN_2000 = `return command == 'TIME' and { '946684800', '0' } or call(command, ...)`

test('tokens increase after a clock reset, for an uncontended lock and for a handoff', async (t) => {
  const redis = await startRedis(t)
  const { url } = await startPatchedRedis(t, redis, IN_2000)
  const locks = distLock(url)
  const before = await distLock(redis.url).acquire('before')

  const free = await locks.acquire('a')
  const waiting = locks.acquire('a')
  await queued(redis, 1)
  await free.release()

  assert.ok(free.fencingToken > before.fencingToken)
  assert.ok((await waiting).fencingToken > free.fencingToken)
})
