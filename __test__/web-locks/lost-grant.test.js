'use strict'

// A request whose lock is lost before its callback starts, and the release after a loss. These tests
// block the event loop, so they run one at a time.

const assert = require('node:assert/strict')
const { execFileSync } = require('node:child_process')
const diagnostics = require('node:diagnostics_channel')
const { test } = require('node:test')
const { aborted, block, never, twoManagers, waitForHolder } = require('../support/holders.js')
const { managerFor } = require('../support/manager.js')
const { sharedRedis, startRedis } = require('../support/redis.js')
const { hold, isAbort, isFree } = require('../support/web-locks.js')

const redis = sharedRedis()
const maxHold = 1000
const stateOf = ({ state, fencingToken }) => ({ state, fencingToken })

/**
 * Calls `interfere` between each of the first grants of `a` and the callback, which is where the
 * earlier callbacks of a batch run. Returns the fencing tokens of all grants.
 */
function onGrant(t, times = 1, interfere = () => block(maxHold + 50)) {
  const tokens = []
  const listener = ({ resource, fencingToken }) => {
    if (resource === 'a' && tokens.push(fencingToken) <= times) interfere()
  }
  diagnostics.subscribe('dist-lock:grant', listener)
  t.after(() => diagnostics.unsubscribe('dist-lock:grant', listener))
  return tokens
}

/** Runs a statement on the `locks` of another process, and blocks until this one is notified. */
function inOtherProcess(keyPrefix, statement) {
  const [root, ...args] = [require.resolve('../..'), `unix://${redis.path}`, { keyPrefix }].map(
    (value) => JSON.stringify(value),
  )
  execFileSync(process.execPath, ['-e', `const locks = require(${root})(${args}); ${statement}`])
  block(1500)
}

for (const [title, method, name, options] of [
  ['a request', 'request', 'a', {}],
  ['ifAvailable', 'request', 'a', { ifAvailable: true }],
  ['a list', 'request', ['a', 'b'], {}],
  ['lead', 'lead', 'a', {}],
]) {
  test(`${title} acquires again if the lease expires before the callback starts`, async (t) => {
    const { locks } = twoManagers(t, redis)
    const tokens = onGrant(t)
    const starts = []
    await locks[method](name, { maxHold, ...options }, (lock) => starts.push(stateOf(lock)))
    assert.deepEqual(starts, [{ state: 'held', fencingToken: tokens[1] }])
  })
}

test('a list with one revoked lock releases the others despite minHold, and acquires again', async (t) => {
  const { locks, keyPrefix } = twoManagers(t, redis)
  const tokens = onGrant(t, 1, () => inOtherProcess(keyPrefix, "locks.forceRelease('a')"))
  const seen = await locks.request(['a', 'b'], { minHold: 600_000, timeout: 30_000 }, stateOf)
  assert.deepEqual(seen, { state: 'held', fencingToken: tokens[1] })
})

test('ifAvailable passes null if someone else has taken the lost lock', async (t) => {
  const { locks, keyPrefix } = twoManagers(t, redis)
  onGrant(t, 1, () => inOtherProcess(keyPrefix, "locks.acquire('a')"))
  assert.equal(await locks.request('a', { maxHold, ifAvailable: true }, (lock) => lock), null)
})

for (const [title, options, grants] of [
  ['steal does not steal again', { steal: true }, 1],
  ['a request does not acquire again after its timeout', { timeout: maxHold }, 1],
  ['a request acquires again only three times', {}, 4],
]) {
  test(`${title}, and rejects without calling the callback`, async (t) => {
    const { locks } = twoManagers(t, redis)
    const tokens = onGrant(t, Infinity)
    const callback = t.mock.fn()
    await assert.rejects(locks.request('a', { maxHold, ...options }, callback), isAbort)
    assert.deepEqual([tokens.length, callback.mock.callCount()], [grants, 0])
  })
}

test('a request that is stolen in the tick in which it was made rejects', async (t) => {
  const locks = managerFor(t, 'memory:')
  const first = assert.rejects(
    locks.request('stolen', () => new Promise(() => {})),
    isAbort,
  )
  await Promise.all([first, locks.request('stolen', { steal: true }, () => {})])
})

test('a steal of another lock does not keep a revoked grant from being acquired again', async (t) => {
  const { locks, keyPrefix } = twoManagers(t, redis)
  const tokens = onGrant(t, 1, () => inOtherProcess(keyPrefix, "locks.forceRelease('a')"))

  const request = locks.request('a', stateOf)
  const seen = await locks.request('b', { steal: true }, () => request)

  assert.deepEqual(seen, { state: 'held', fencingToken: tokens[1] })
})

test('a key that outlives its lease is released once the callback has settled', async (t) => {
  const { locks, other, keyPrefix } = twoManagers(t, redis)
  const { lock, open, done } = await hold(locks, 'a', { ttl: 1000, maxStall: 1 })
  await redis.command('PEXPIRE', `${keyPrefix}a`, 600_000)
  while (lock.state !== 'lost') block(50)
  await assert.rejects(done, isAbort)
  await assert.rejects(locks.request('a', { timeout: 0 }, never), { name: 'TimeoutError' })

  open()
  await locks.close({ drain: true })

  assert.deepEqual([await isFree(other, 'a'), lock.state], [true, 'lost'])
})

test('the other locks of a list keep their minHold after a loss', async (t) => {
  const { locks, other, pttl } = twoManagers(t, redis)
  const request = locks.request(['a', 'b'], { minHold: 60_000, ttl: 600_000 }, ({ signal }) =>
    other.forceRelease('a').then(() => aborted(signal)),
  )
  await assert.rejects(request, isAbort)
  await locks.close({ drain: true })

  const left = await pttl('b')
  assert.ok(left > 0 && left <= 61_000, `${left} ms`)
})

test('on Redlock, the key on the remaining server is released after a loss', async (t) => {
  const servers = await Promise.all([1, 2, 3].map(() => startRedis(t)))
  const urls = servers.map(({ url }) => url)
  // A server that exceeds `nodeTimeout` gets no release until it recovers. The release is retried only
  // for the lock's `ttl`, which the key in this test outlives.
  const locks = managerFor(t, urls, { nodeTimeout: 30_000 })
  const { open, done } = await hold(locks, 'a', { ttl: 2000 })
  await waitForHolder(servers, (await locks.getAcquiredLock('a')).id)
  assert.equal(await servers[2].command('PEXPIRE', 'lock:a', 600_000), 1)
  await servers[0].stop()
  await servers[1].command('FLUSHALL')
  await assert.rejects(done, isAbort)

  open()

  assert.ok(await locks.acquire('a', { timeout: 20_000 }))
})

test('after a loss in an outage, close neither waits for Redis nor fails', async (t) => {
  const server = await startRedis(t)
  const locks = managerFor(t, server.url, { connectTimeout: 600_000 })
  const { open, done } = await hold(locks, 'a', { ttl: 1000 })
  await server.stop()
  await assert.rejects(done, isAbort)
  open()
  await new Promise(setImmediate)

  assert.equal(await locks.close({ release: true }), undefined)
})
