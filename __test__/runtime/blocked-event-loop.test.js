'use strict'

// Order, timeouts and errors while the event loop is blocked. Redis I/O continues on the tokio thread.

const assert = require('node:assert/strict')
const { execFileSync, spawn } = require('node:child_process')
const { test } = require('node:test')
const { setTimeout: sleep, setImmediate: turn } = require('node:timers/promises')
const distLock = require('../../index.js')
const { runChild } = require('../support/child.js')
const { eventually, failure } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const redis = sharedRedis()
const REPLY_TIMEOUT = /reply.* \d+ ms$/

/** Blocks the event loop. */
function block(milliseconds) {
  const end = performance.now() + milliseconds
  while (performance.now() < end);
}

test('a non-waiting acquire runs after an earlier release if the event loop blocks while connecting', async (t) => {
  const proxy = await startProxy(t, redis)
  const { id } = await distLock(proxy.url).acquire('busy')
  // Different settings, so this manager has no connection yet.
  const locks = distLock(proxy.url, { connectTimeout: 9003 })

  const released = locks.releaseLock('busy', id)
  const acquired = locks.acquire('busy', { timeout: 0 })
  await turn()
  block(200)

  assert.ok(await acquired, 'the acquire overtook the release')
  assert.equal(await released, true)
})

test('the releases of finished ticks reach Redis while the event loop is blocked', async () => {
  const locks = distLock(redis.url, { ttl: 600_000 })
  const names = Array.from({ length: 37 }, (_, index) => `tick ${index}`)
  const releases = []
  for (const lock of await Promise.all(names.map((name) => locks.acquire(name)))) {
    releases.push(lock.release())
    await new Promise(process.nextTick)
  }

  const code = `const [root, url, ...names] = process.argv.slice(1)
    require(root)(url).request(names, { timeout: 20000 }, () => console.log('free'))`
  const args = ['-e', code, require.resolve('../..'), `unix://${redis.path}`, ...names]

  assert.equal(execFileSync(process.execPath, args, { encoding: 'utf8' }), 'free\n')
  assert.ok((await Promise.all(releases)).every(Boolean))
})

test('forceRelease does not overtake an earlier acquire if the event loop blocks while connecting', async () => {
  const locks = distLock(redis.url, { connectTimeout: 9004 })

  const results = Promise.all([
    locks.acquire('passed', { timeout: 0 }),
    locks.forceRelease('passed'),
  ])
  await turn()
  block(200)

  assert.equal((await results)[1], true)
})

test('a steal does not overtake an earlier acquire that is still connecting', async () => {
  for (let round = 0; round < 10; round++) {
    const locks = distLock(redis.url, { connectTimeout: 9100 + round })

    const acquired = locks.acquire(`stolen ${round}`, { timeout: 0 })
    await locks.request(`stolen ${round}`, { steal: true }, () => sleep(20))

    assert.notEqual(await acquired, false)
  }
})

test('an unsent call fails as unreachable, not unknown, if the event loop blocks while connecting', async (t) => {
  const proxy = await startProxy(t, redis)
  proxy.mode = 'blackhole'
  const error = failure(distLock(proxy.url, { connectTimeout: 500 }).releaseLock('busy', 'id'), 500)
  await turn()
  block(200)

  assert.equal((await error).code, 'ERR_LOCK_UNREACHABLE')
})

test('one connection is opened if the event loop blocks while connecting', async (t) => {
  const proxy = await startProxy(t, redis)
  const lookup = distLock(proxy.url).getAcquiredLock('nobody')
  await turn()
  block(200)

  assert.equal(await lookup, null)
  assert.equal(proxy.connections, 1)
})

test('a reply that arrives while the event loop is blocked does not time out', async (t) => {
  const proxy = await startProxy(t, redis)
  const { messages } = await runChild(t, { url: proxy.url }, async ({ distLock, send, url }) => {
    const locks = distLock(url, { commandTimeout: 1000 })
    // Opens both connections.
    await locks.info()
    const acquired = locks.acquire('blocked', { maxRetries: 0 })
    setImmediate(() => {
      const end = Date.now() + 2500
      while (Date.now() < end);
    })
    send(Boolean(await acquired))
  })

  assert.deepEqual(messages, [[true]])
  assert.equal(proxy.connections, 2)
})

test('a connection to a briefly stalled server is kept although the event loop blocks afterwards', async (t) => {
  const server = await startRedis(t)
  const locks = distLock(server.url)
  const [extended, released] = [await locks.acquire('a'), await locks.acquire('b')]
  await server.pause()
  const results = Promise.all([extended.extend(2800), released.release()])
  await sleep(800)

  server.resume()
  const end = Date.now() + 200
  while (Date.now() < end);

  assert.deepEqual(await results, [true, true])
})

test('commands that exceed the socket buffer are sent in order, without blocking the event loop', async (t) => {
  const server = await startRedis(t)
  const locks = distLock(server.url, { commandTimeout: 60000 })
  await locks.getAcquiredLock('before')
  const names = ['x', 'y', 'z'].map((letter) => letter.repeat(1024 * 1024))
  const owner = 'o'.repeat(4 * 1024 * 1024)
  await server.pause()
  // A blocking write would deadlock with the paused server. This process resumes it, so the test
  // can fail.
  const resume = `setTimeout(() => process.kill(${server.pid}, 'SIGCONT'), 30000)`
  const rescue = spawn(process.execPath, ['--eval', resume])
  t.after(() => rescue.kill())

  const acquired = names.map((name) => locks.acquire(name, { owner, maxRetries: 0 }))
  await turn()
  const holder = locks.getAcquiredLock(names[0])
  await sleep(100)
  assert.equal(rescue.exitCode, null, 'the event loop was blocked')
  server.resume()

  const all = await Promise.all(acquired)
  assert.equal((await holder)?.id, all[0].id)
  for (const lock of all) assert.equal(await lock.release(), true)
})

test('a reply that arrives before the deadline counts although the event loop is blocked', async (t) => {
  const server = await startRedis(t)
  const locks = distLock(server.url)
  await locks.getAcquiredLock('before')
  await server.pause()
  const acquired = locks.acquire('blocked', { timeout: 1000 })
  await turn()

  server.resume()
  block(1200)

  assert.ok(await acquired)
})

test('a hung server is reported as a reply timeout although the event loop blocks at the deadline', async (t) => {
  const server = await startRedis(t)
  const locks = distLock(server.url)
  await locks.getAcquiredLock('before')
  await server.pause()
  const error = failure(locks.acquire('hangs', { timeout: 1000 }), 1200)
  await sleep(900)
  block(200)

  assert.match((await error).message, REPLY_TIMEOUT)
})

test('a hung server is reported as a reply timeout by calls with a short timeout', async (t) => {
  const server = await startRedis(t)
  const locks = distLock(server.url)
  await locks.getAcquiredLock('before')
  await server.pause()

  const messages = []
  while (messages.length < 10) {
    messages.push((await failure(locks.acquire('hangs', { timeout: 10 }), 1000)).message)
  }

  for (const message of messages) assert.match(message, REPLY_TIMEOUT)
})

test('a call whose deadline passes while the event loop is blocked leaves no lock behind', async () => {
  const locks = distLock(redis.url)
  await locks.getAcquiredLock('before')
  const acquired = locks.acquire('deadline', { timeout: 20 })
  setImmediate(() => block(200))

  const outcome = await acquired.then(
    (lock) => lock.release(),
    (error) => error.code,
  )

  assert.ok([true, 'ERR_LOCK_UNKNOWN'].includes(outcome), String(outcome))
  await eventually(async () => (await redis.command('EXISTS', 'lock:deadline')) === 0, 'released')
})

test('blocking the event loop twice in a row causes no reply timeout', async () => {
  const locks = distLock(redis.url, { commandTimeout: 1000 })
  const held = await locks.acquire('twice')
  await turn()

  const first = locks.getAcquiredLock('twice')
  await new Promise(process.nextTick)
  block(700)
  // Blocks again after the first result has been read and the release submitted.
  setImmediate(block, 1100)
  await first

  assert.equal(await held.release(), true)
})

test('a waiter whose event loop is almost always blocked still gets the lock', async (t) => {
  const locks = distLock(redis.url)
  let isWanted = true
  const compete = async () => {
    while (isWanted) await locks.request('contended', () => sleep(50))
  }
  const competing = Promise.all([compete(), compete()])

  const { messages } = await runChild(t, { url: redis.url }, async ({ distLock, send, url }) => {
    const locks = distLock(url)
    await locks.request('listens', () => {})
    await locks.acquire('connects')
    let hasGot = false
    locks.request('contended', () => (hasGot = true))
    for (let slices = 0; slices < 5; slices += 1) {
      await new Promise(setImmediate)
      if (hasGot) break
      // Longer than a provisional grant lasts.
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2500)
    }
    send(hasGot)
  })
  isWanted = false
  await competing

  assert.deepEqual(messages, [[true]])
})

test('a grant that expired on arrival is retried, even if the server is at maxclients', async (t) => {
  const server = await startRedis(t)
  const locks = distLock(server.url, { connectTimeout: 4000 })
  await locks.acquire('connects')
  await server.command('CONFIG', 'SET', 'maxclients', 1)

  const acquired = locks.acquire('late', { ttl: 1000 })
  await new Promise(process.nextTick)
  block(1200)

  assert.ok(await acquired)
})
