'use strict'

// What happens to Web Locks when a program exits, a thread is terminated or a process is killed.

const assert = require('node:assert/strict')
const { beforeEach, test } = require('node:test')
const distLock = require('../..')
const { runChild } = require('../support/child.js')
const { eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis } = require('../support/redis.js')
const { LONG_TTL, requester } = require('../support/requester.js')

const redis = sharedRedis()
beforeEach(() => redis.command('FLUSHALL'))

test('only the shared lease of a killed process expires', async (t) => {
  const locks = distLock(redis.url)
  await locks.request('a', { mode: 'shared' }, async () => {
    const killed = requester(t, redis.url, { mode: 'shared', ttl: 2000 })
    await killed.waitFor('holds')
    assert.equal((await locks.query()).held.length, 2)

    await killed.kill('SIGKILL')

    await eventually(async () => (await locks.query()).held.length === 1, 'one share')
    const exclusive = await locks.request('a', { ifAvailable: true }, (lock) => lock)
    assert.equal(exclusive, null)
  })
  assert.equal(await locks.request('a', { ifAvailable: true }, () => 'free'), 'free')
})

test('a waiter gets the lock when the last shared holder was killed', async (t) => {
  const locks = distLock(redis.url)
  const killed = requester(t, redis.url, { mode: 'shared', ttl: 2000 })
  await killed.waitFor('holds')
  const waiting = locks.request('a', () => 'served')

  await killed.kill('SIGKILL')

  assert.equal(await waiting, 'served')
})

test('a process that exits during a callback releases the lock', async (t) => {
  const ends = {
    exit: () => process.exit(),
    error: () => {
      throw new Error('application error')
    },
    idle: () => {},
  }
  const locks = distLock(redis.url)
  for (const [name, end] of Object.entries(ends)) {
    const main = `({ distLock, source, ttl, send }) => {
      distLock(source, { ttl }).request('a', () => {
        send('holds')
        setImmediate(${end})
        return new Promise(() => {})
      })
    }`
    const { messages } = await runChild(t, { source: redis.url, ttl: LONG_TTL }, main)
    assert.deepEqual(messages, [['holds']])
    assert.deepEqual((await locks.query()).held, [], name)
  }
})

test('an exiting process leaves no waiting or in-flight requests behind', async (t) => {
  const locks = distLock(redis.url)
  for (const delay of [0, 0.3, 1, 3]) {
    const data = { source: redis.url, ttl: LONG_TTL, delay }
    const { messages } = await runChild(t, data, ({ distLock, send, source, ttl, delay }) => {
      const locks = distLock(source, { ttl })
      locks.request('a', () => {
        for (const name of ['a', ...'bcdefghijklmnopqrstuvwxyz']) locks.request(name, () => {})
        send('holds')
        setImmediate(() => {
          for (const end = performance.now() + delay; performance.now() < end;);
          process.exit()
        })
        return new Promise(() => {})
      })
    })

    assert.deepEqual(messages, [['holds']])
    assert.deepEqual(await locks.query(), { held: [], pending: [] }, `${delay} ms`)
  }
})

test('a thread that is terminated during a callback releases the lock', async (t) => {
  const data = { source: redis.url, ttl: LONG_TTL }
  const child = runChild(t, data, async ({ distLock, send, thread, source, ttl }) => {
    const worker = thread({ source, ttl }, ({ distLock, send, source, ttl }) => {
      distLock(source, { ttl }).request('a', () => {
        send('holds')
        return new Promise((resolve) => setTimeout(resolve, ttl))
      })
    })
    await worker.waitFor('holds')
    const next = distLock(source).request('a', () => send('next'))
    await worker.terminate()
    await next
  })

  const { messages, errors } = await child
  assert.deepEqual(messages, [['next']], errors)
})

test('a terminated thread waits for its release, even right after that wait timed out in another', async (t) => {
  const slow = await startProxy(t, redis)
  const data = { source: slow.url, ttl: LONG_TTL }
  const child = runChild(t, data, async ({ send, waitFor, thread, source, ttl }) => {
    const start = (name) =>
      thread({ source, name, ttl }, ({ distLock, send, source, name, ttl }) => {
        distLock(source, { ttl }).request(name, () => {
          send('holds')
          return new Promise((resolve) => setTimeout(resolve, ttl))
        })
      })
    const workers = ['a', 'b'].map(start)
    await Promise.all(workers.map((worker) => worker.waitFor('holds')))
    send('ready')
    await waitFor('go')
    await workers[0].terminate()
    const began = performance.now()
    await workers[1].terminate()
    send('waited', performance.now() - began)
  })
  await child.waitFor('ready')
  slow.mode = 'swallow replies'

  child.send('go')

  const [, waited] = await child.waitFor('waited')
  assert.ok(waited >= 100, `${waited} ms`)
  await eventually(async () => (await redis.lockKeys()).length === 0, 'both are free')
})

test('a killed waiter blocks neither exclusive nor shared requests', async (t) => {
  for (const mode of ['exclusive', 'shared']) {
    const locks = distLock(redis.url)
    let behind
    await locks.request('a', async () => {
      const killed = requester(t, redis.url, {})
      await eventually(async () => (await locks.query()).pending.length === 1, 'it waits')
      behind = locks.request('a', { mode }, () => mode)
      await killed.kill('SIGKILL')
    })

    assert.equal(await behind, mode)
  }
})

test('the lock of a dead process can be stolen', async (t) => {
  const killed = requester(t, redis.url, {})
  await killed.waitFor('holds')
  await killed.kill('SIGKILL')

  assert.equal(await distLock(redis.url).request('a', { steal: true }, () => 'stolen'), 'stolen')
})

test('a request that is revoked at once rejects, even if nothing else keeps its process alive', async (t) => {
  const { messages } = await runChild(t, {}, async ({ distLock, send }) => {
    const locks = distLock('memory:')
    for (let round = 0; round < 5; round += 1) {
      const revokeItself = () => (locks.forceRelease('young'), new Promise(() => {}))
      send(await locks.request('young', revokeItself).catch(({ name }) => name))
    }
  })

  assert.deepEqual(messages.flat(), Array(5).fill('AbortError'))
})

test('a process does not exit before it has reported a loss during a blocked callback', async (t) => {
  const { messages } = await runChild(t, { source: redis.url }, ({ distLock, send, source }) => {
    const work = () => {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1000)
      return new Promise(() => {})
    }
    distLock(source)
      .request('a', { maxHold: 500 }, work)
      .catch((error) => send(error.name))
  })

  assert.deepEqual(messages, [['AbortError']])
})
