'use strict'

// `locks.close()` shuts a manager down.

const assert = require('node:assert/strict')
const { subscribe, unsubscribe } = require('node:diagnostics_channel')
const { once } = require('node:events')
const { beforeEach, test } = require('node:test')
const distLock = require('../..')
const { clientKinds } = require('../support/clients.js')
const { runChild } = require('../support/child.js')
const { TIMING_SLACK, fromCallback, eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const CLOSED = { name: 'LockError', code: 'ERR_LOCK_CLOSED', message: /closed/ }

const redis = sharedRedis()
beforeEach(() => redis.command('FLUSHALL'))

const exists = (key) => redis.command('EXISTS', key)
const isFree = async () => (await exists('lock:a')) === 0

test('close() rejects waiters with ERR_LOCK_CLOSED', async () => {
  const locks = distLock(redis.url)
  await distLock(redis.url).acquire('a')
  const called = new Promise((resolve) => locks.acquire('a', (...args) => resolve(args)))
  const waiting = [locks.acquire('a'), locks.acquire('a', { timeout: 60000 })]
  await locks.getAcquiredLock('a round trip')

  assert.equal(await locks.close(null), undefined)

  await Promise.all(waiting.map((call) => assert.rejects(call, { ...CLOSED, resource: 'a' })))
  const [error, ...others] = await called
  assert.equal(error.code, 'ERR_LOCK_CLOSED')
  assert.deepEqual(others, [])
})

test('a lock that outlives its manager is reported as lost only when it expires', async () => {
  const locks = distLock(redis.url, { connectTimeout: 9876, ttl: 1000 })
  const [before, after] = [await locks.acquire('a'), await locks.acquire('b')]
  const signals = [before.signal]

  await locks.close()
  signals.push(after.signal)
  await distLock(redis.url).getAcquiredLock('a round trip')

  assert.deepEqual([before.state, after.state], ['held', 'held'])
  assert.ok(signals.every((signal) => !signal.aborted))
  await Promise.all(signals.map((signal) => once(signal, 'abort')))
  assert.deepEqual([before.state, after.state], ['lost', 'lost'])
})

test('close() rejects calls that wait for a connection', async (t) => {
  const proxy = await startProxy(t, redis)
  proxy.mode = 'blackhole'
  const locks = distLock(proxy.url)
  const waiting = locks.acquire('a')
  await once(proxy, 'connection')

  const started = performance.now()
  await locks.close()

  await assert.rejects(waiting, CLOSED)
  assert.ok(performance.now() - started < TIMING_SLACK)
})

test('a waiter rejected by close() leaves nothing in Redis', async () => {
  const locks = distLock(redis.url)
  const held = await distLock(redis.url).acquire('a')
  const waiting = locks.acquire('a').catch(() => {})
  const queue = 'dist-lock:queue:{lock:a}'
  await eventually(() => exists(queue), 'in the queue')

  await locks.close()
  await waiting

  await eventually(async () => (await exists(queue)) === 0, 'the queue is gone')
  await held.release()
  assert.deepEqual(await redis.lockKeys(), [])
})

test('every call after close() fails with ERR_LOCK_CLOSED', async () => {
  const locks = distLock(redis.url)
  const lock = await locks.acquire('a')
  await locks.close()

  await assert.rejects(locks.acquire('b'), { ...CLOSED, resource: 'b' })
  await assert.rejects(locks.getAcquiredLock('a'), CLOSED)
  await assert.rejects(locks.releaseLock('a', lock.id), CLOSED)
  await assert.rejects(locks.extendLock('a', lock.id, 1000), CLOSED)
  await assert.rejects(locks.info(), CLOSED)
  await assert.rejects(lock.release(), CLOSED)
  await assert.rejects(lock.extend(1000), CLOSED)
  const called = await new Promise((resolve) => locks.acquire('b', (...args) => resolve(args)))
  assert.deepEqual([called.length, called[0].code], [1, 'ERR_LOCK_CLOSED'])
  assert.deepEqual(await redis.lockKeys(), ['lock:a'])
})

test('releasing a looked-up lock after close() rejects instead of returning false', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(redis.url)
  const lock = await distLock(proxy.url).acquire('a')
  const seen = await locks.getAcquiredLock('a')
  await locks.close()

  await assert.rejects(seen.release(), CLOSED)

  assert.equal(lock.state, 'held')
})

test('arguments are still validated after close()', async () => {
  const locks = distLock(redis.url)
  await locks.close()

  const message = 'resourceName is required and must be a string'
  await assert.rejects(locks.acquire(''), { message })
})

test('a held lock stays valid after close() until its ttl', async () => {
  const locks = distLock(redis.url)
  const lock = await locks.acquire('a', { ttl: 60000 })

  await locks.close()

  assert.equal(await redis.command('HGET', 'lock:a', 'id'), lock.id)
  assert.ok((await redis.command('PTTL', 'lock:a')) > 50000)
  assert.equal(lock.state, 'held')
  assert.ok(lock.remaining > 50000)
  assert.equal(lock.signal.aborted, false)
})

test('close() stops renewal', async () => {
  const locks = distLock(redis.url)
  const lock = await locks.acquire('a', { ttl: 1500, autoExtend: true })
  await redis.renewed('lock:a')

  await locks.close()

  await eventually(isFree, 'it is free')
  assert.equal(lock.state, 'lost')
  assert.equal(lock.signal.aborted, true)
})

test('after close(), the lock of a running request is renewed until its callback ends', async (t) => {
  const server = await startRedis(t)
  const locks = distLock(server.url)
  let finish
  const request = locks.request('a', { ttl: 900 }, () => new Promise((done) => (finish = done)))
  await eventually(() => finish, 'the callback runs')

  await locks.close()
  // The first renewal may have started before close().
  await server.renewed('lock:a')
  await server.renewed('lock:a')
  finish('done')

  assert.equal(await request, 'done')
  assert.deepEqual(await server.lockKeys(), [])
  const isConnected = async () =>
    (await server.command('CLIENT', 'LIST')).includes('name=dist-lock')
  await eventually(async () => !(await isConnected()), 'no connection is left')
})

test('a lock lost after close() stays lost after many later acquires', async () => {
  const [locks, others] = [distLock(redis.url), distLock(redis.url)]
  const lock = await locks.acquire('a', { ttl: 50, autoExtend: true })
  await locks.close()
  await eventually(() => lock.state === 'lost')

  await Promise.all(Array.from({ length: 300 }, (_, number) => others.acquire(`b${number}`)))

  assert.equal(lock.state, 'lost')
  await others.close()
})

const SOURCES = {
  'one URL': () => redis.url,
  'one client': (t) =>
    clientKinds
      .find(({ name }) => name === 'ioredis-5')
      .open(t, { host: '127.0.0.1', port: redis.port, disconnectTimeout: 20 }),
}

for (const [what, open] of Object.entries(SOURCES)) {
  test(`closing one of two managers created from ${what} does not affect the other`, async (t) => {
    const source = open(t)
    const [locks, others] = [distLock(source), distLock(source)]
    await locks.acquire('a')
    const theirs = await others.acquire('b', { ttl: 1500, autoExtend: true })
    const waiting = others.acquire('a')

    await locks.close({ release: true })
    await (await waiting).release()
    await redis.renewed('lock:b')

    assert.deepEqual(await redis.lockKeys(), ['lock:b'])
    assert.equal(theirs.state, 'held')
    assert.equal(await theirs.release(), true)
    assert.ok(await others.acquire('c'))
  })
}

test('a grant is rolled back if an earlier callback of the same batch closes the manager', async () => {
  const locks = distLock(redis.url)
  await locks.getAcquiredLock('a round trip')

  let next
  const error = await new Promise((resolve) => {
    locks.acquire('b', () => {
      locks.close()
      next = distLock(redis.url).acquire('a', { timeout: 0 })
    })
    locks.acquire('a', resolve)
  })

  assert.equal(
    error?.code,
    'ERR_LOCK_CLOSED',
    'the grants were not in one batch, so nothing was tested',
  )
  assert.notEqual(await next, false, 'it is free')
})

test('close() is idempotent', async () => {
  const locks = distLock(redis.url)
  await locks.acquire('a')

  await Promise.all([locks.close(), locks.close()])
  await locks.close()

  assert.equal(await exists('lock:a'), 1)
})

test('a manager that was never used can be closed, and opens no connection', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url)

  await locks.close({ release: true })

  assert.equal(proxy.connections, 0)
})

test('close() closes the connections once no manager uses them', async (t) => {
  const server = await startRedis(t)
  const [locks, others] = [distLock(server.url), distLock(server.url)]
  const held = await others.acquire('a')
  assert.equal(await locks.acquire('a', { timeout: 1000 }), false)
  await held.release()
  const connected = async () => (await server.command('CLIENT', 'LIST')).includes('name=dist-lock')

  await locks.close()
  await others.getAcquiredLock('a round trip')
  assert.ok(await connected(), 'the other manager still needs a connection')
  await others.close()

  await eventually(async () => !(await connected()), 'no connection is left')
})

test('a process that closes on SIGTERM releases its locks and exits', async (t) => {
  const child = runChild(t, { url: redis.url }, async ({ distLock, send, url }) => {
    const locks = distLock(url, { autoExtend: true })
    const timer = setInterval(() => {}, 1000)
    process.once('SIGTERM', async () => {
      await locks.close({ release: true })
      clearInterval(timer)
      send('closed')
    })
    await locks.acquire('a')
    await distLock(url).acquire('b')
    locks.acquire('b').catch((error) => send('waiting', error.code))
    send('holds')
  })
  await child.waitFor('holds')
  const waiting = distLock(redis.url).acquire('a')

  await child.kill('SIGTERM')

  assert.equal(await (await waiting).release(), true)
  const { code, signal, messages, errors } = await child
  assert.deepEqual([code, signal, errors], [0, null, ''])
  assert.deepEqual(messages.sort(), [['closed'], ['holds'], ['waiting', 'ERR_LOCK_CLOSED']])
})

test('a program that closes its manager in beforeExit exits', async (t) => {
  const { code, messages } = await runChild(
    t,
    { url: redis.url },
    async ({ distLock, send, url }) => {
      const locks = distLock(url)
      let calls = 0
      process.on('beforeExit', () => {
        if (++calls > 9) process.exit(1)
        locks.close({ release: true })
      })
      await locks.acquire('a')
      send('holds')
    },
  )

  assert.deepEqual([code, messages], [0, [['holds']]])
  assert.deepEqual(await redis.lockKeys(), [])
})

test('a program that disconnects a client and exits in callbacks rolls back undelivered grants', async (t) => {
  const data = { url: redis.url, port: redis.port }
  const locksLeft = async () => {
    await redis.command('FLUSHALL')
    await runChild(t, data, async ({ distLock, url, port }) => {
      const Redis = require('ioredis-5')
      const client = new Redis(port)
      const locks = distLock(url)
      await Promise.all([distLock(client).info(), locks.info()])
      locks.acquire('first', () => client.disconnect())
      locks.acquire('second', () => process.exit())
      for (let number = 0; number < 9; number++) locks.acquire(`${number}`, () => {})
    })
    return (await redis.lockKeys()).length
  }

  // An exiting process waits only 100 ms for Redis, which a stalled machine may miss.
  const left = []
  while (left.length < 5 && left.at(-1) !== 2) left.push(await locksLeft())

  assert.equal(left.at(-1), 2, `locks left: ${left}`)
})

test('close calls back when it is done, with and without options', async () => {
  for (const options of [[], [{ release: true }]]) {
    await redis.command('FLUSHALL')
    const locks = distLock(redis.url)
    await locks.acquire('a')

    assert.equal(await fromCallback((callback) => locks.close(...options, callback)), undefined)

    await assert.rejects(locks.acquire('b'), CLOSED)
    assert.equal(await isFree(), options.length > 0)
  }
  await assert.rejects(
    fromCallback((callback) => distLock(redis.url).close({ relese: true }, callback)),
    TypeError,
  )
})

test('a release right before close({ release: true }) is published once', async (t) => {
  const locks = distLock(redis.url)
  const lock = await locks.acquire('a')
  const outcomes = []
  const listen = ({ outcome }) => outcomes.push(outcome)
  subscribe('dist-lock:release', listen)
  t.after(() => unsubscribe('dist-lock:release', listen))

  await Promise.all([lock.release(), locks.close({ release: true })])

  assert.deepEqual(outcomes, ['released'])
})

test('close rejects an unknown option, but accepts the arguments of a signal handler', async () => {
  const locks = distLock(redis.url)

  await assert.rejects(locks.close({ relese: true }), {
    name: 'TypeError',
    message: /release.*relese|relese.*release/,
  })

  assert.ok(await locks.acquire('open'))
  await locks.close('SIGTERM', 15)
})

for (const release of [null, 1, 'true', {}, () => {}]) {
  test(`close({ release: ${typeof release} }) is a TypeError, and closes nothing`, async () => {
    const locks = distLock(redis.url)

    await assert.rejects(locks.close({ release }), {
      name: 'TypeError',
      message: /`release`.*boolean/,
    })

    assert.ok(await locks.acquire('a'))
  })
}

test('close({ release: undefined }) and close(undefined) release nothing', async () => {
  for (const [index, options] of [undefined, {}, { release: undefined }].entries()) {
    const locks = distLock(redis.url)
    await locks.acquire(`a${index}`)

    await locks.close(options)
  }

  assert.deepEqual(await redis.lockKeys(), ['lock:a0', 'lock:a1', 'lock:a2'])
})
