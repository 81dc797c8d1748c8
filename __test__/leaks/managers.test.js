'use strict'

// Unreferenced managers leak no connections, memory or listeners.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../..')
const { runChild } = require('../support/child.js')
const { eventually } = require('../support/outcome.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis({ args: ['--maxclients', '200'] })

async function connections() {
  const list = await redis.command('CLIENT', 'LIST')
  return list.split('\n').filter((line) => line.includes(' name=dist-lock:')).length
}

/** Creates, uses and drops managers, and reports how much memory has grown. */
async function makeAndDrop({ distLock, send, kind, count, url, port }) {
  const Redis = require('ioredis-5')
  const client = new Redis({ port, host: '127.0.0.1', db: 1 })
  const listeners = () =>
    client.eventNames().reduce((sum, name) => sum + client.listenerCount(name), 0)
  const sources = {
    url: () => url,
    settings: () => ({ host: '127.0.0.1', port, db: 2 }),
    client: () => client,
    memory: (at) => `memory:${at}`,
  }

  async function make(from, to) {
    for (let batch = from; batch < to; batch += 100) {
      const uses = Array.from({ length: 100 }, async (_, at) => {
        const locks = distLock(sources[kind](batch + at), { keyPrefix: `${kind}${at}:` })
        const lock = await locks.acquire(`${kind}-${at}`, { maxRetries: 10 })
        if (!(await lock.release())) throw new Error('it could not be released')
      })
      await Promise.all(uses)
      if (batch % 1000 === 0) await collect()
    }
    await collect()
  }

  async function collect() {
    for (let turn = 0; turn < 3; turn++) {
      global.gc()
      await new Promise(setImmediate)
    }
  }

  /** Memory outside the JS heap, whose reserved size fluctuates. */
  const native = ({ rss, heapTotal }) => rss - heapTotal

  await client.ping()
  await make(0, 3000)
  const before = { ...process.memoryUsage(), listeners: listeners() }
  await make(3000, 3000 + count)
  const after = { ...process.memoryUsage(), listeners: listeners() }

  send('grown', native(after) - native(before), after.heapUsed - before.heapUsed)
  send('listeners', after.listeners - before.listeners)
  client.disconnect()
  // Keep the process alive, so that only garbage collection of the managers can close their connections.
  const alive = setInterval(() => global.gc(), 50)
  process.once('SIGTERM', () => clearInterval(alive))
}

for (const [kind, count] of Object.entries({
  // Enough that a per-manager leak in Rust would show.
  url: 10_000,
  memory: 10_000,
  // Rust treats these like a URL, and the JS heap is less noisy, so fewer are enough.
  settings: 2000,
  client: 2000,
})) {
  test(`${count} managers from a ${kind} leave no memory, listeners or connections`, async (t) => {
    const data = { kind, count, url: redis.url, port: redis.port }
    const child = runChild(t, data, makeAndDrop, ['--expose-gc'])
    const [, outside, heap] = await child.waitFor('grown')
    const [, listeners] = await child.waitFor('listeners')

    assert.ok(heap < 2e6, `the heap has grown by ${heap} bytes`)
    assert.ok(outside < 10e6, `memory outside of the heap has grown by ${outside} bytes`)
    assert.equal(listeners, 0)
    await eventually(async () => (await connections()) === 0, 'the connections are closed')
  })
}

test('managers with different settings close their connections when they are dropped', async (t) => {
  const program = async ({ distLock, send, url }) => {
    for (let batch = 0; batch < 10; batch++) {
      const uses = Array.from({ length: 15 }, async (_, db) => {
        const locks = distLock(`${url}/${db}`, { commandTimeout: 1000 + batch })
        await (await locks.acquire('a')).release()
      })
      await Promise.all(uses)
      global.gc()
      await new Promise((resolve) => setTimeout(resolve, 20))
    }
    send('dropped')
    setInterval(() => global.gc(), 50)
  }
  const child = runChild(t, { url: redis.url }, program, ['--expose-gc'])
  // If the connections leaked, they would exceed `maxclients`.
  await child.waitFor('dropped')

  await eventually(async () => (await connections()) === 0, 'the connections are closed')
})

test('a closed client is garbage-collected while other calls are waiting', async (t) => {
  const program = async ({ distLock, send, until, port }) => {
    const Redis = require('ioredis-5')
    const others = distLock('memory:')
    await others.acquire('taken')
    others.acquire('taken')
    async function useOne() {
      const client = new Redis({ port, host: '127.0.0.1' })
      const lock = await distLock(client).acquire('used')
      await lock.release()
      await client.quit()
      return new WeakRef(client)
    }

    const client = await useOne()

    await until(() => global.gc() ?? client.deref() === undefined)
    send('collected')
    process.exit()
  }

  const { messages } = await runChild(t, { port: redis.port }, program, ['--expose-gc'])

  assert.deepEqual(messages, [['collected']])
})

test('after a password change, only the count of earlier lost locks is retained', async (t) => {
  const program = async ({ distLock, send, until, port }) => {
    const Redis = require('ioredis-5')
    const { Lock } = require('./lib/operations/lock.js')
    const client = new Redis({ port, host: '127.0.0.1' })
    const locks = distLock(client)
    async function loseOne() {
      const lock = await locks.acquire('lost', { ttl: 1000 })
      await until(() => lock.state === 'lost')
      return new WeakRef(Lock.locationOf(lock).locker)
    }

    const locker = await loseOne()
    await client.auth('default', 'another')
    await locks.getAcquiredLock('lost')

    await until(() => global.gc() ?? locker.deref() === undefined)
    send('lost', locks.stats().lost, locks.stats().lost)
    client.disconnect()
  }

  const { messages } = await runChild(t, { port: redis.port }, program, ['--expose-gc'])

  assert.deepEqual(messages, [['lost', 1, 1]])
})

test('a lock can be released after its manager was dropped', async (t) => {
  const program = async ({ distLock, send, url }) => {
    const lock = await distLock(url).acquire('dropped')
    for (let turn = 0; turn < 10; turn++) {
      global.gc()
      await new Promise(setImmediate)
    }
    send('released', await lock.release())
  }

  const { messages } = await runChild(t, { url: redis.url }, program, ['--expose-gc'])

  assert.deepEqual(messages, [['released', true]])
})

test('30,000 calls that fail, are aborted or run out of time leave no memory', async (t) => {
  const program = async ({ distLock, send }) => {
    const native = ({ rss, heapTotal }) => rss - heapTotal
    const locks = distLock('memory:')
    await locks.acquire('taken')
    async function fail(calls) {
      for (let at = 0; at < calls; at += 500) {
        const controller = new AbortController()
        const { signal } = controller
        require('node:events').setMaxListeners(0, signal)
        const some = Array.from({ length: 250 }, () => locks.acquire('taken', { signal }))
        const others = Array.from({ length: 250 }, () => locks.acquire('taken', { timeout: 1 }))
        await Promise.allSettled(others)
        controller.abort()
        await Promise.allSettled(some)
      }
      global.gc()
      await new Promise(setImmediate)
      global.gc()
    }
    await fail(10000)
    const before = process.memoryUsage()
    await fail(30000)
    const after = process.memoryUsage()
    send('grown', native(after) - native(before), after.heapUsed - before.heapUsed)
  }
  // A small semi-space keeps the heap from growing into memory that it had only reserved.
  const flags = ['--expose-gc', '--max-semi-space-size=1']
  const { messages, errors } = await runChild(t, {}, program, flags)

  assert.equal(errors, '')
  const [[, outside, heap]] = messages
  assert.ok(heap < 2e6, `the heap has grown by ${heap} bytes`)
  // The ids of cancelled calls are kept for a minute, at 100 bytes each. A leaked call would take far more.
  assert.ok(outside < 10e6, `memory outside of the heap has grown by ${outside} bytes`)
})

test('a copy that a test runner loads into its own context is collected with that context', async (t) => {
  const program = async ({ distLock, send, until }) => {
    const { createTestContext } = require('./__test__/support/test-context.js')

    async function load(name, process) {
      const file = createTestContext({ process })
      await file.load()('memory:').acquire(name, { ttl: 500, autoExtend: true })
      return new WeakRef(file.context)
    }

    const asInVitest = await load('left', process)
    const next = distLock('memory:').acquire('left')
    const asInJest = await load('other', Object.assign(Object.create(process), { _events: {} }))

    await until(() => global.gc() ?? (asInVitest.deref() ?? asInJest.deref()) === undefined)
    send('collected')
    send('acquired', (await next).key)
    process.exit()
  }

  const { messages, errors } = await runChild(t, {}, program, ['--expose-gc'])

  assert.deepEqual(messages, [['collected'], ['acquired', 'lock:left']], errors)
})

test('repeated database changes do not make a manager grow', async (t) => {
  const client = new (require('ioredis-5'))(redis.port, redis.host)
  t.after(() => client.disconnect())
  const locks = distLock(client)
  const held = await locks.acquire('held all along')
  const leaseStats = t.mock.method(require('../../lib/binding/engine.js'), 'leaseStats')
  const change = async (at) => {
    await client.select(at % 2)
    leaseStats.mock.resetCalls()
    await locks.getAcquiredLock('a')
    return leaseStats.mock.callCount()
  }
  const counts = []

  for (let at = 1; at <= 40; at++) counts.push(await change(at))

  assert.deepEqual(counts.slice(-2), counts.slice(8, 10))
  assert.equal(await held.release(), true)
})

test('a manager retains nothing for connections that it no longer uses', async (t) => {
  const main = async ({ distLock, send }) => {
    const options = {}
    const locks = distLock('memory:', options)
    const heapAfter = async (changes) => {
      for (let at = 0; at < changes; at++) {
        options.commandTimeout = 5000 + (at % 2)
        await locks.getAcquiredLock('a')
      }
      // Finalizers run one event loop turn after their object is collected.
      for (let round = 0; round < 6; round++) {
        await new Promise((resolve) => setTimeout(resolve, 30))
        globalThis.gc()
      }
      return process.memoryUsage().heapUsed
    }
    const before = await heapAfter(2000)
    send(((await heapAfter(5000)) - before) / 5000)
    await locks.close()
  }

  const { messages, errors } = await runChild(t, {}, main, ['--expose-gc'])

  assert.ok(messages[0][0] < 100, `${messages} bytes for each ${errors}`)
})
