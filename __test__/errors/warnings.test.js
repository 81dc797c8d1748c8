'use strict'

// Process warnings, each emitted once, and connection state events.

const assert = require('node:assert/strict')
const channels = require('node:diagnostics_channel')
const { before, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const { runChild } = require('../support/child.js')
const { eventually } = require('../support/outcome.js')
const { freePort, sharedRedis, startRedis } = require('../support/redis.js')

let locks
const redis = sharedRedis()
before(async () => {
  await redis.started
  locks = distLock(redis.url)
})

const warnings = []
process.on('warning', (warning) => warnings.push(warning))
const warningsOf = (code) => warnings.filter((warning) => warning.code === code)
const warned = (code) => eventually(() => warningsOf(code)[0], code)

/** Records the connection events of a server. */
function recordConnections(t, server) {
  const messages = []
  const listen = (message) => {
    if (message.server.endsWith(`:${server.port}`)) messages.push(message)
  }
  channels.subscribe('dist-lock:connection', listen)
  t.after(() => channels.unsubscribe('dist-lock:connection', listen))
  return messages
}

test('normal use emits no warning', async () => {
  const own = []
  for (let count = 0; count < 50; count++)
    own.push(locks.acquire(`a${count}`, { autoExtend: true }))
  for (const lock of await Promise.all(own)) await lock.release()

  await sleep(10)
  assert.deepEqual(
    warnings.filter(({ name }) => name === 'DistLockWarning'),
    [],
  )
})

test('an unknown manager option causes one warning', async () => {
  for (let count = 0; count < 2; count++) distLock('memory:', { ttl: 5000, autoextend: true })

  const { message, detail } = await warned('DIST_LOCK_UNKNOWN_OPTION')
  assert.match(message, /`autoextend`/)
  assert.match(detail, /\bttl, .+, autoExtend, maxHold\b/)
  assert.equal(warningsOf('DIST_LOCK_UNKNOWN_OPTION').length, 1)
})

test('a grant that arrives after much of its ttl causes one warning', async () => {
  for (let count = 0; count < 2; count++) {
    await redis.pause()
    const acquiring = locks.acquire('short', { ttl: 2000, timeout: 20_000 })
    await sleep(1200)
    redis.resume()
    await (await acquiring).release()
  }

  const { name, message, detail } = await warned('DIST_LOCK_SHORT_TTL')
  assert.equal(name, 'DistLockWarning')
  assert.match(message, /ttl.* 2000 ms.* \d+ ms/)
  assert.match(detail, /ttl.*maxHold/)
  assert.equal(warningsOf('DIST_LOCK_SHORT_TTL').length, 1)
})

test('a lock that approaches its maxHold causes a warning before it is lost', async () => {
  const lock = await locks.acquire('long', { ttl: 1500, autoExtend: true, maxHold: 2500 })

  const { message } = await warned('DIST_LOCK_MAX_HOLD')

  assert.match(message, /lock:long\b.*maxHold.*2500 ms/)
  await lock.release()
})

test('a jump of the Redis clock causes one warning', async () => {
  const lock = await locks.acquire('clock')
  await lock.release()
  // Simulates a clock jump: the next token is the larger of the time and the last token plus one.
  await redis.command('SET', 'dist-lock:fence', String(lock.fencingToken + 3600e6))
  for (let count = 0; count < 3; count++) await (await locks.acquire('clock')).release()

  const { message } = await warned('DIST_LOCK_CLOCK_STEP')
  assert.match(message, /forward.* 3[56]\d{5} ms/)
  assert.equal(warningsOf('DIST_LOCK_CLOCK_STEP').length, 1)
})

test('a disconnect and a reconnect are each published once, however many connections there are', async (t) => {
  const server = await startRedis(t)
  const messages = recordConnections(t, server)
  const states = () => messages.map(({ state }) => state)
  const ours = distLock(server.url)

  const lock = await ours.acquire('a')
  const waiting = ours.acquire('a')
  await eventually(() => server.command('EXISTS', 'dist-lock:queue:{lock:a}'), 'in the queue')
  assert.deepEqual(states(), ['connected'])
  await server.stop()
  await eventually(() => states().length === 2, 'the loss')
  await server.start()
  await (await waiting).release()
  await lock.release()

  assert.deepEqual(states(), ['connected', 'disconnected', 'connected'])
  assert.equal(typeof messages[1].reason, 'string')
  assert.equal(messages[2].reason, undefined)
})

test('a server is reported as connected again after its command connection was killed', async (t) => {
  const server = await startRedis(t)
  const messages = recordConnections(t, server)
  const ours = distLock(server.url)
  // Opens the command connection.
  await Promise.all(Array.from({ length: 30 }, () => ours.getAcquiredLock('a')))
  const [, id] = (await server.command('CLIENT', 'LIST')).match(/^id=(\d+) .* name=dist-lock:/m)
  await ours.getAcquiredLock('a')
  await server.command('CLIENT', 'KILL', 'ID', id)
  await eventually(() => messages.length === 2, 'the loss')

  await ours.getAcquiredLock('a')

  await eventually(() => messages.at(-1).state === 'connected', 'connected')
})

test('an unreachable server is published once, with the reason', async (t) => {
  const port = await freePort()
  const messages = recordConnections(t, { port })

  const url = `redis://:hunter2@127.0.0.1:${port}`
  await assert.rejects(distLock(url, { connectTimeout: 1500 }).acquire('a'))

  assert.equal(messages.length, 1)
  const { server, state, reason } = messages[0]
  assert.deepEqual([server, state], [`127.0.0.1:${port}`, 'disconnected'])
  assert.match(reason, /refused/)
  assert.ok(!JSON.stringify(messages).includes('hunter2'))
})

test('an emitWarning that throws does not block the results of calls', async (t) => {
  const { url } = await startRedis(t, {
    args: ['--maxmemory', '1gb', '--maxmemory-policy', 'allkeys-lru'],
  })

  const { messages } = await runChild(t, { url }, async ({ distLock, send, url }) => {
    process.emitWarning = (message) => {
      throw new Error(message)
    }
    process.on('uncaughtException', () => send('thrown'))
    const locks = distLock(url)
    // The warning is queued among the results while this thread is blocked.
    const calls = Array.from({ length: 100 }, (_, number) => locks.acquire(`${number}`))
    await new Promise(process.nextTick)
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300)
    await Promise.all(calls)
    send('completed')
  })

  assert.deepEqual(messages.flat().sort(), ['completed', 'thrown'])
})
