'use strict'

// Calls in flight while their connection times out, goes silent or closes.

const assert = require('node:assert/strict')
const { subscribe, unsubscribe } = require('node:diagnostics_channel')
const { on, once } = require('node:events')
const { test } = require('node:test')
const distLock = require('../../index.js')
const { runChild } = require('../support/child.js')
const { assertLockError, eventually, failure } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const redis = sharedRedis()

const isFree = async (name) => (await redis.command('EXISTS', `lock:${name}`)) === 0

test('a reply timeout is an unknown outcome, and the connection is replaced', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url, { commandTimeout: 600, connectTimeout: 1000 })
  const lock = await locks.acquire('silent')
  proxy.mode = 'swallow replies'

  const error = await failure(lock.release(), 1600)
  proxy.mode = 'pass'

  assertLockError(error, { code: 'ERR_LOCK_UNKNOWN', cause: 'ETIMEDOUT', resource: 'silent' })
  assert.equal(await locks.getAcquiredLock('silent'), null)
})

test('an extend on a half-open connection succeeds before the lease expires', async (t) => {
  const proxy = await startProxy(t, redis)
  const lock = await distLock(proxy.url).acquire('a', { ttl: 2000 })
  proxy.halfOpen()

  assert.equal(await lock.extend(2000), true)
  assert.equal(lock.state, 'held')
})

for (const count of [1, 100]) {
  test(`a half-open connection with ${count} in flight is replaced long before commandTimeout`, async (t) => {
    const proxy = await startProxy(t, redis)
    const locks = distLock(proxy.url, { commandTimeout: 60000, connectTimeout: 60000 })
    const acquire = () =>
      Promise.all(
        Array.from({ length: count }, (_, at) => locks.acquire(`dead-${at}`, { timeout: 9000 })),
      )
    for (const lock of await acquire()) await lock.release()
    proxy.halfOpen()

    for (const lock of await acquire()) assert.equal(await lock.release(), true)
  })
}

test('a connection that stops replying right after a slow handshake times out', async (t) => {
  const proxy = await startProxy(t, redis)
  proxy.delay.reply = 100
  proxy.on('request', (bytes) => {
    if (bytes.includes('lock:first')) proxy.mode = 'swallow replies'
  })

  const child = runChild(t, { url: proxy.url }, async ({ distLock, send, url }) => {
    const locks = distLock(url, { commandTimeout: 500, connectTimeout: 1000 })
    await locks.getAcquiredLock('first').catch((error) => send('failed', error.code))
  })

  assert.equal((await child.waitFor('failed'))[1], 'ERR_LOCK_UNKNOWN')
})

test('a silent connection times out under fake timers', async (t) => {
  const proxy = await startProxy(t, redis)
  proxy.on('request', (bytes) => {
    if (bytes.includes('lock:silent')) proxy.mode = 'swallow replies'
  })

  const child = runChild(t, { url: proxy.url }, async ({ distLock, send, url }) => {
    for (const name of ['setTimeout', 'setInterval', 'setImmediate']) {
      globalThis[name] = () => ({ unref() {} })
    }
    const locks = distLock(url, { commandTimeout: 500, connectTimeout: 1000 })
    await locks.getAcquiredLock('silent').catch((error) => send('failed', error.code))
  })

  assert.equal((await child.waitFor('failed'))[1], 'ERR_LOCK_UNKNOWN')
})

test('a waiter that was notified of its grant detects that its confirmation was lost', async (t) => {
  const proxy = await startProxy(t, redis)
  const held = await distLock(redis.url).acquire('handed')
  const ran = runChild(t, { url: proxy.url }, async ({ distLock, send, url }) => {
    const locks = distLock(url)
    await locks.request('before', () => {})
    await locks.request('handed', () => send('granted'))
  })
  // At the first heartbeat, the connection has been idle for a second.
  for await (const [chunk] of on(proxy, 'request')) if (chunk.includes('\nbeat\r')) break
  await once(proxy, 'reply')
  // The message passes, and the next request is dropped.
  proxy.once('reply', () => {
    proxy.mode = 'blackhole'
    proxy.once('request', () => (proxy.mode = 'pass'))
  })

  await held.release()

  assert.deepEqual((await ran).messages, [['granted']])
})

test('operations in flight are retried when the server closes the connection', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url)
  await locks.getAcquiredLock('before')
  proxy.mode = 'swallow replies'
  const acquired = ['a', 'b', 'c'].map((name) => locks.acquire(`hung-up-${name}`))
  await once(proxy, 'reply')

  proxy.mode = 'pass'
  proxy.hangUp()

  for (const lock of await Promise.all(acquired)) assert.equal(await lock.release(), true)
  assert.equal(await locks.getAcquiredLock('after'), null)
})

test('an abort of an acquire in flight ends it at once and rolls back the lock', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url)
  await locks.getAcquiredLock('before')
  const monitor = await redis.monitor()
  t.after(() => monitor.stop())
  const controller = new AbortController()
  let pass
  proxy.delay.request = new Promise((resolve) => (pass = resolve))
  const acquired = locks.acquire('aborted', { signal: controller.signal })
  await once(proxy, 'request')

  controller.abort(new Error('enough'))

  assert.equal((await failure(acquired, 50)).message, 'enough')
  pass()
  const isWrite = (line) => /lua\] "HM?SET"/i.test(line) && line.includes('aborted')
  await eventually(async () => (await monitor.lines()).some(isWrite), 'granted')
  await eventually(() => isFree('aborted'), 'released')
  assert.equal(proxy.connections, 1)
})

test('a worker terminated with an acquire in flight leaves no lock behind', async (t) => {
  const proxy = await startProxy(t, redis)
  const child = runChild(t, { url: proxy.url }, async ({ thread, send, waitFor, url }) => {
    const worker = thread({ url }, async ({ distLock, send, url }) => {
      const locks = distLock(url)
      await locks.getAcquiredLock('before')
      require('node:worker_threads').parentPort.on('message', () => locks.acquire('terminated'))
      send('connected')
    })
    await worker.waitFor('connected')
    send('connected')
    await waitFor('acquire')
    worker.postMessage('acquire')
    await waitFor('terminate')
    await worker.terminate()
    send('terminated')
    await waitFor('end')
  })
  await child.waitFor('connected')
  proxy.mode = 'swallow replies'
  child.send('acquire')
  await once(proxy, 'reply')
  proxy.mode = 'pass'
  assert.equal(await isFree('terminated'), false)
  child.send('terminate')
  await child.waitFor('terminated')

  await eventually(() => isFree('terminated'), 'released')
})

test('a non-ASCII name works on a server without EVALSHA, whose error cuts a character', async (t) => {
  const server = await startRedis(t, { args: ['--rename-command', 'EVALSHA', ''] })

  // One of the three offsets is inside a character.
  for (const padding of ['', 'a', 'aa']) {
    const locks = distLock(server.url, { connectTimeout: 5000 + padding.length })
    const lock = await locks.acquire(padding + '請求書'.repeat(10))

    assert.equal(await lock.release(), true)
  }
})

test('a refused Pub/Sub connection is not reported as an outage while commands work', async (t) => {
  const server = await startRedis(t)
  const locks = distLock(server.url)
  await locks.getAcquiredLock('before')
  const clients = (await server.command('CLIENT', 'LIST')).trim().split('\n')
  await server.command('CONFIG', 'SET', 'maxclients', clients.length)
  const states = []
  const listener = ({ server: name, state }) =>
    name.endsWith(`:${server.port}`) && states.push(state)
  subscribe('dist-lock:connection', listener)
  t.after(() => unsubscribe('dist-lock:connection', listener))

  assert.equal((await locks.info()).mode, 'classic')

  assert.deepEqual(states, [])
})
