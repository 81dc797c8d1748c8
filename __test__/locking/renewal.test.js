'use strict'

// Guarantee 13 of docs/guarantees.md: what `autoExtend` renews, until when, and what that costs.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { before, beforeEach, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const { inspect } = require('node:util')
const distLock = require('../..')
const { runChild } = require('../support/child.js')
const { TIMING_SLACK, eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

let locks
const redis = sharedRedis()
before(async () => {
  await redis.started
  locks = distLock(redis.url)
})
beforeEach(() => redis.command('FLUSHALL'))

const isFree = async () => (await redis.command('EXISTS', 'lock:a')) === 0

const aborted = (signal) => (signal.aborted ? undefined : once(signal, 'abort'))

test('a lock that is renewed outlives a blocked event loop, and nobody else gets in', async (t) => {
  const child = runChild(t, { url: redis.url }, async ({ distLock, send, waitFor, url }) => {
    const lock = await distLock(url).acquire('a', { ttl: 1500, autoExtend: true })
    send('holds')
    await waitFor('block')
    send('blocked')
    // Pipes are written to at once.
    const end = performance.now() + 4000
    while (performance.now() < end);
    send('after', lock.remaining, lock.state, lock.signal.aborted)
    await waitFor('release')
    send('released', await lock.release())
    process.exit()
  })
  await child.waitFor('holds')
  child.send('block')
  await child.waitFor('blocked')

  const waiting = locks.acquire('a')
  const first = await Promise.race([
    waiting.then(() => 'somebody else got in'),
    child.waitFor('after').then(() => 'it held'),
  ])

  assert.equal(first, 'it held')
  const [, remaining, state, isAborted] = await child.waitFor('after')
  assert.ok(remaining > 0, `${remaining}`)
  assert.deepEqual([state, isAborted], ['held', false])
  child.send('release')
  assert.deepEqual(await child.waitFor('released'), ['released', true])
  assert.equal(await (await waiting).release(), true)
})

test('a lock that a program has not begun to use, because it hangs, goes to others after its ttl', async (t) => {
  const held = await locks.acquire(['a', 'b'])
  const child = runChild(t, { url: redis.url }, async ({ distLock, send, waitFor, url }) => {
    const locks = distLock(url, { ttl: 500 })
    locks.request('a', () => send('works'))
    locks.acquire('b', { autoExtend: true })
    await waitFor('hang')
    send('hangs')
    for (;;);
  })
  await eventually(async () => (await locks.query()).pending.length === 2, 'both wait')
  child.send('hang')
  await child.waitFor('hangs')

  await held.release()

  for (const name of ['a', 'b']) assert.ok(await locks.acquire(name, { timeout: 10_000 }))
})

test('autoExtend of a manager holds for its locks, and a call may differ', async () => {
  const renewing = distLock(redis.url, { ttl: 1500, autoExtend: true })
  const lock = await renewing.acquire('a')
  const other = await renewing.acquire('b', { autoExtend: false })

  // Not before the first one's would have been.
  await aborted(other.signal)

  assert.equal(lock.state, 'held')
  assert.equal(await redis.command('HGET', 'lock:a', 'id'), lock.id)
  await eventually(async () => (await redis.command('EXISTS', 'lock:b')) === 0, 'b is over')
  assert.equal(await lock.release(), true)
})

test('a lock that was waited for is renewed, too', async () => {
  const held = await distLock(`unix://${redis.path}`).acquire('a')
  const ttl = 1500
  const waiting = locks.acquire('a', { ttl, autoExtend: true })
  await eventually(() => redis.command('EXISTS', 'dist-lock:queue:{lock:a}'), 'in the queue')
  await held.release()
  const lock = await waiting

  await sleep(ttl + 100)

  assert.equal(lock.state, 'held')
  assert.equal(await lock.release(), true)
})

test('extending a lock that is renewed changes what it is renewed to', async () => {
  const ttl = 1500
  const lock = await locks.acquire('a', { ttl, autoExtend: true })

  await lock.extend(60000)

  assert.ok((await redis.command('PTTL', 'lock:a')) > 50000)
  await sleep(ttl / 3 + 100)
  assert.ok((await redis.command('PTTL', 'lock:a')) > 50000, 'a renewal made it shorter')
  assert.equal(lock.ttl, 60000)
  await lock.release()
})

for (const [mode, args] of Object.entries({
  queue: [],
  classic: ['--rename-command', 'PUBLISH', ''],
})) {
  test(`${mode}: a renewal takes no time away that somebody else has given the lock`, async (t) => {
    const server = await startRedis(t, { args })
    const isOld = /redis_version:[2-6]\./.test(await server.command('INFO', 'server'))
    if (isOld && mode === 'classic') return t.skip('needs Redis 7')
    const ours = distLock(server.url)
    const lock = await ours.acquire('a', { ttl: 2000, autoExtend: true })

    assert.equal(await distLock(`unix://${server.path}`).extendLock('a', lock.id, 60000), true)

    await eventually(() => lock.remaining < 1500, 'a renewal is due')
    await eventually(() => lock.remaining > 1500, 'it was renewed')
    assert.ok((await server.command('PTTL', 'lock:a')) > 30000)
    assert.equal((await ours.info()).mode, mode)
    await lock.release()
  })
}

test('maxHold ends a lock that is renewed', async () => {
  const [ttl, maxHold] = [1000, 2500]
  const lock = await locks.acquire('a', { ttl, autoExtend: true, maxHold })
  const started = performance.now()
  const fired = aborted(lock.signal)
  const waiting = distLock(`unix://${redis.path}`).acquire('a')

  await waiting
  const took = performance.now() - started
  await fired

  assert.ok(took > maxHold - ttl && took < maxHold + TIMING_SLACK, `${took} ms`)
  assert.equal(lock.signal.reason.code, 'ERR_LOCK_LOST')
  assert.equal(lock.state, 'lost')
})

test('maxHold is no limit to a lock that is not renewed', async () => {
  const lock = await locks.acquire('a', { ttl: 60000, maxHold: 50 })

  await sleep(100)

  assert.equal(lock.state, 'held')
  assert.ok((await redis.command('PTTL', 'lock:a')) > 50000)
})

test('a lock that is renewed outlives a connection that falls silent', async (t) => {
  const proxy = await startProxy(t, redis)
  const lock = await distLock(proxy.url).acquire('a', { ttl: 2000, autoExtend: true })
  // The first renewal opens the connection that the others use.
  await eventually(async () => lock.remaining < 1500)
  await eventually(async () => lock.remaining > 1500)

  proxy.halfOpen()
  await sleep(2500)

  assert.equal(lock.state, 'held')
})

test('a release ends renewal', async (t) => {
  const [lock, other] = await Promise.all(
    ['a', 'b'].map((name) => locks.acquire(name, { ttl: 1200, autoExtend: true })),
  )
  await lock.release()
  const monitor = await redis.monitor()
  t.after(() => monitor.stop())

  const of = async (key) => (await monitor.lines()).filter((line) => line.includes(`"${key}"`))
  await eventually(async () => (await of('lock:b')).length > 6, 'the other is renewed')

  assert.deepEqual(await of('lock:a'), [])
  await other.release()
})

test('a lock whose handle was collected is renewed no more, unless its signal was read', async (t) => {
  const program = async ({ distLock, send, waitFor, url }) => {
    const locks = distLock(url)
    const options = { ttl: 1500, autoExtend: true }
    await (await locks.acquire('released', options)).release()
    for (let count = 0; count < 5; count++) {
      global.gc()
      await new Promise((resolve) => setTimeout(resolve, 1))
    }
    await locks.acquire('a', options)
    const kept = await locks.acquire('b', options)
    const watch = async () => {
      const { signal } = await locks.acquire('c', options)
      signal.addEventListener('abort', () => send('lost'))
    }
    await watch()
    send('holds')
    const collecting = setInterval(() => global.gc(), 20)
    await waitFor('end')
    clearInterval(collecting)
    send('kept', kept.state)
    process.exit()
  }
  const child = runChild(t, { url: redis.url }, program, ['--expose-gc'])
  await child.waitFor('holds')

  await eventually(isFree, 'it is free')

  const isRenewed = async () => (await redis.command('PTTL', 'lock:c')) > 1400
  await eventually(isRenewed, 'the lock with the signal is renewed')
  child.send('end')
  assert.deepEqual(await child.waitFor('kept'), ['kept', 'held'])
  const warnings = (await child).errors.match(/\[DIST_LOCK_.+/g)
  assert.equal(warnings?.length, 1)
  assert.match(warnings[0], /DIST_LOCK_DROPPED.+ lock:a is not renewed any more/)
})

test('a lock of a worker that was terminated is renewed no more', async (t) => {
  const child = runChild(t, { url: redis.url }, async ({ send, thread, waitFor, url }) => {
    const worker = thread({ url }, async ({ distLock, send, url }) => {
      globalThis.lock = await distLock(url).acquire('a', { ttl: 1500, autoExtend: true })
      send('holds')
      setInterval(() => {}, 1000)
    })
    await worker.waitFor('holds')
    send('holds')
    await waitFor('terminate')
    await worker.terminate()
    send('terminated')
    await waitFor('end')
    process.exit()
  })
  await child.waitFor('holds')
  await redis.renewed('lock:a')

  child.send('terminate')
  await child.waitFor('terminated')

  await eventually(isFree, 'it is free')
  child.send('end')
})

test('a lock that is renewed does not keep its process alive', async (t) => {
  const child = runChild(t, { url: redis.url }, async ({ distLock, send, url }) => {
    globalThis.lock = await distLock(url).acquire('a', { ttl: 60000, autoExtend: true })
    globalThis.lock.signal.addEventListener('abort', () => send('aborted'))
    send('holds')
  })

  const { code, signal, messages, errors } = await child

  assert.deepEqual([code, signal, messages, errors], [0, null, [['holds']], ''])
})

test('a lock in memory: has a lease, is renewed, and is lost', async () => {
  const memory = distLock('memory:leases')
  const renewed = await memory.acquire('b', { ttl: 1200, autoExtend: true })
  const lock = await memory.acquire('a', { ttl: 1200 })
  assert.ok(lock.remaining > 0 && lock.state === 'held')

  // Not before the first one's would have been.
  await aborted(lock.signal)

  assert.equal(lock.signal.reason.code, 'ERR_LOCK_LOST')
  assert.equal(renewed.state, 'held')
  assert.equal(await renewed.release(), true)
})

test('a thousand locks that are renewed cost a few commands each time', async (t) => {
  const options = { ttl: 2400, autoExtend: true }
  const held = await Promise.all(
    Array.from({ length: 1000 }, (_, index) => locks.acquire(`a${index}`, options)),
  )
  const monitor = await redis.monitor()
  t.after(() => monitor.stop())

  await sleep(options.ttl + 200)
  const sent = (await monitor.lines()).filter((line) => / "evalsha" /i.test(line))

  assert.ok(held.every(({ state }) => state === 'held'))
  // Each is renewed four times at most, 64 in a script when they are due together.
  assert.ok(sent.length < 1000, `${sent.length} commands`)
  await Promise.all(held.map((lock) => lock.release()))
})

const WRONG = [
  ...[null, 1, 0, 'true', '', {}, () => {}].map((value) => ['autoExtend', value, 'TypeError']),
  ...[null, NaN, '5', true, {}, 5n].map((value) => ['maxHold', value, 'TypeError']),
  ...[0, -1, 0.5, -Infinity].map((value) => ['maxHold', value, 'RangeError']),
]

for (const [option, value, name] of WRONG) {
  test(`${option}: ${inspect(value)} is a ${name}, and nothing is written`, async () => {
    const expected = { name, message: new RegExp(`^Expected \`${option}\` to be `) }

    await assert.rejects(locks.acquire('a', { [option]: value }), expected)
    await assert.rejects(distLock(redis.url, { [option]: value }).acquire('a'), expected)

    assert.deepEqual(await redis.lockKeys(), [])
  })
}

test('autoExtend and maxHold that are undefined are not set', async () => {
  const unset = { autoExtend: undefined, maxHold: undefined }

  const lock = await distLock(redis.url, { ...unset }).acquire('a', unset)

  assert.equal(await lock.release(), true)
})
