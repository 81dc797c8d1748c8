'use strict'

// Order, timeouts and errors while the event loop is blocked. Redis I/O continues on the tokio thread.

const assert = require('node:assert/strict')
const { spawn } = require('node:child_process')
const { test } = require('node:test')
const { setTimeout: sleep, setImmediate: turn } = require('node:timers/promises')
const distLock = require('../../index.js')
const { runChild } = require('../support/child.js')
const { eventually, failure } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const redis = sharedRedis()

/** Blocks the event loop. */
function block(milliseconds) {
  const end = performance.now() + milliseconds
  while (performance.now() < end);
}

test('an acquire that does not wait comes behind a release, if the event loop blocks while connecting', async (t) => {
  const proxy = await startProxy(t, redis)
  const { id } = await distLock(proxy.url).acquire('busy')
  // It has other settings, so it has no connection yet.
  const locks = distLock(proxy.url, { connectTimeout: 9003 })

  const released = locks.releaseLock('busy', id)
  const acquired = locks.acquire('busy', { timeout: 0 })
  await turn()
  block(200)

  assert.ok(await acquired, 'the acquire overtook the release')
  assert.equal(await released, true)
})

test('no call passes an earlier acquire, if the event loop blocks while connecting', async () => {
  const locks = distLock(redis.url, { connectTimeout: 9004 })

  const answers = Promise.all([
    locks.acquire('passed', { timeout: 0 }),
    locks.forceRelease('passed'),
  ])
  await turn()
  block(200)

  assert.equal((await answers)[1], true)
})

test('no steal passes an earlier acquire that is still connecting', async () => {
  for (let round = 0; round < 10; round++) {
    const locks = distLock(redis.url, { connectTimeout: 9100 + round })

    const acquired = locks.acquire(`stolen ${round}`, { timeout: 0 })
    await locks.request(`stolen ${round}`, { steal: true }, () => sleep(20))

    assert.notEqual(await acquired, false)
  }
})

test('what was never sent has no unknown outcome, if the event loop blocks while connecting', async (t) => {
  const proxy = await startProxy(t, redis)
  proxy.mode = 'blackhole'
  const error = failure(distLock(proxy.url, { connectTimeout: 500 }).releaseLock('busy', 'id'), 500)
  await turn()
  block(200)

  assert.equal((await error).code, 'ERR_LOCK_UNREACHABLE')
})

test('one connection is opened if the event loop blocks while connecting', async (t) => {
  const proxy = await startProxy(t, redis)
  const looked = distLock(proxy.url).getAcquiredLock('nobody')
  await turn()
  block(200)

  assert.equal(await looked, null)
  assert.equal(proxy.connections, 1)
})

test('a reply that came while the event loop was blocked is not overdue', async (t) => {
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

test('a connection is kept if its server was only slow, though its late replies are not read at once', async (t) => {
  const server = await startRedis(t)
  const locks = distLock(server.url)
  const [extended, released] = [await locks.acquire('a'), await locks.acquire('b')]
  await server.pause()
  const answers = Promise.all([extended.extend(2800), released.release()])
  await sleep(800)

  server.resume()
  const end = Date.now() + 200
  while (Date.now() < end);

  assert.deepEqual(await answers, [true, true])
})

test('commands that exceed the socket buffer are sent in order, without blocking the event loop', async (t) => {
  const server = await startRedis(t)
  const locks = distLock(server.url, { commandTimeout: 60000 })
  await locks.getAcquiredLock('before')
  const names = ['x', 'y', 'z'].map((letter) => letter.repeat(1024 * 1024))
  const owner = 'o'.repeat(4 * 1024 * 1024)
  await server.pause()
  // To block is to wait for the server, which goes on only after this; or nobody would ever know.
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

test('a server that hangs is blamed though the program is busy for a moment when a call ends', async (t) => {
  const server = await startRedis(t)
  const locks = distLock(server.url)
  await locks.getAcquiredLock('before')
  await server.pause()
  const error = failure(locks.acquire('hangs', { timeout: 1000 }), 1200)
  await sleep(900)
  block(200)

  assert.match((await error).message, /: no answer within \d+ ms$/)
})

test('a server that hangs is blamed by calls that had little time for it', async (t) => {
  const server = await startRedis(t)
  const locks = distLock(server.url)
  await locks.getAcquiredLock('before')
  await server.pause()

  const messages = []
  while (messages.length < 10) {
    messages.push((await failure(locks.acquire('hangs', { timeout: 10 }), 1000)).message)
  }

  for (const message of messages) assert.match(message, /: no answer within \d+ ms$/)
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

test('a thread that is busy twice in a row does not take the server for silent', async () => {
  const locks = distLock(redis.url, { commandTimeout: 1000 })
  const held = await locks.acquire('twice')
  await turn()

  const first = locks.getAcquiredLock('twice')
  await new Promise(process.nextTick)
  block(700)
  // By then, the first answer has been read and the release is sent.
  setImmediate(block, 1100)
  await first

  assert.equal(await held.release(), true)
})

test('a thread that is always too busy to learn of its place gets the lock all the same', async (t) => {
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
      // Longer than a lock is kept for a waiter that does not ask for it.
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2500)
    }
    send(hasGot)
  })
  isWanted = false
  await competing

  assert.deepEqual(messages, [[true]])
})

test('a lock that is over when its thread reads of it is asked for again, also on a full server', async (t) => {
  const server = await startRedis(t)
  const locks = distLock(server.url, { connectTimeout: 4000 })
  await locks.acquire('connects')
  await server.command('CONFIG', 'SET', 'maxclients', 1)

  const acquired = locks.acquire('late', { ttl: 1000 })
  await new Promise(process.nextTick)
  block(1200)

  assert.ok(await acquired)
})
