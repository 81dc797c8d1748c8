'use strict'

// A release waits for the commands that were issued on the manager's client before it.
//
// Known limits that do not affect safety:
// - A call behind a delayed release waits regardless of `maxRetries`, and up to 250 ms beyond its `timeout`.
//   A call through another client does not wait behind it, and finds the lock busy.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { beforeEach, test } = require('node:test')
const distLock = require('../..')
const { toSource } = require('../../lib/config/source.js')
const { clientKinds, openIoredisCluster } = require('../support/clients.js')
const { startCluster } = require('../support/cluster.js')
const { eventually } = require('../support/outcome.js')
const { runProgram } = require('../support/program.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis } = require('../support/redis.js')

/** Longer than a test may run, so that neither limit can end a wait. */
const OPTIONS = { connectTimeout: 600_000, ttl: 600_000 }
const CLOSED = { code: 'ERR_LOCK_CLOSED' }

const kinds = clientKinds.filter(({ name }) => !/^redis-[4-6]/.test(name))
const ioKinds = kinds.filter(({ name }) => name.startsWith('io'))
const ioredis = kinds.find(({ name }) => name === 'ioredis-5')

const redis = sharedRedis()
beforeEach(() => redis.command('FLUSHALL'))

async function setUp(t, { kind = ioredis, settings, options } = {}) {
  const client = kind.open(t, { host: redis.host, port: redis.port, ...settings })
  await kind.ready(client)
  return { client, locks: distLock(client, { ...OPTIONS, ...options }) }
}

/** Holds back what a client writes to its socket. Returns a function that sends it. */
function stall({ stream }) {
  stream.cork()
  return () => stream.uncork()
}

/** Issues a write that reaches Redis only when the returned function is called. */
function slowWrite(client) {
  const resume = stall(client)
  client.set('x', 'new', () => {})
  return resume
}

async function roundTrips(locks) {
  for (let count = 0; count < 3; count++) await locks.getAcquiredLock('unrelated')
}

/** Asserts that lock 'a' outlasts calls that would have followed its release on the connection. */
async function assertStillHeld(source) {
  const locks = distLock(source, { ...OPTIONS })
  await roundTrips(locks)
  assert.equal(await redis.command('EXISTS', 'lock:a'), 1)
}

for (const kind of kinds) {
  const writes = {
    'a sent command': (client) => client.set('x', 'new'),
    'a transaction': (client) =>
      client
        .multi()
        .set('x', 'new')
        .exec(() => {}),
  }
  for (const [what, write] of Object.entries(writes)) {
    test(`${kind.name}: a release waits for ${what}`, async (t) => {
      const { client, locks } = await setUp(t, { kind })
      const lock = await locks.acquire('a')
      const resume = stall(client)
      write(client)

      const released = lock.release()

      await assertStillHeld(client)
      resume()
      assert.equal(await released, true)
      assert.equal(await redis.command('GET', 'x'), 'new')
    })
  }

  test(`${kind.name}: a wait follows an offline command until its reply`, async (t) => {
    const proxy = await startProxy(t, redis)
    proxy.delay.reply = 250
    const client = kind.open(t, { host: proxy.host, port: proxy.port })
    client.set('x', 'new')

    await toSource(client).pendingReplies(OPTIONS.connectTimeout)

    assert.equal((client.command_queue ?? client.commandQueue).length, 0)
    assert.equal(await redis.command('GET', 'x'), 'new')
  })

  test(`${kind.name}: a handshake or a blocking command causes no wait`, async (t) => {
    const client = kind.open(t, { host: redis.host, port: redis.port })
    const source = toSource(client)
    await once(client, 'connect')
    assert.equal(source.pendingReplies(1000), undefined)
    await kind.ready(client)

    client.blpop('empty', 0, () => {})
    kind.command(client, 'XREAD', 'block', '0', 'STREAMS', 'empty', '$').catch(() => {})

    assert.equal(source.pendingReplies(1000), undefined)
  })

  test(`${kind.name}: a client that will never reply ends the wait`, async (t) => {
    const { client, locks } = await setUp(t, { kind })
    const lock = await locks.acquire('a')
    slowWrite(client)
    const released = lock.release()

    kind.close(client)
    client.stream.destroy()

    assert.equal(await released, true)
  })
}

for (const kind of ioKinds.filter(({ name }) => name !== 'ioredis-3')) {
  test(`${kind.name}: a release waits for an auto-pipelined command`, async (t) => {
    const { client, locks } = await setUp(t, { kind, settings: { enableAutoPipelining: true } })
    const lock = await locks.acquire('a')
    const resume = slowWrite(client)

    const released = lock.release()

    await assertStillHeld(client)
    resume()
    assert.equal(await released, true)
  })
}

test('a release waits for the commands of a Cluster client', async (t) => {
  const cluster = await startCluster(t)
  for (const { name } of ioKinds) {
    for (const enableAutoPipelining of [false, true]) {
      await t.test(`${name}, enableAutoPipelining: ${enableAutoPipelining}`, async (t) => {
        const from = await cluster.ownerOf('x')
        const to = cluster.primaries.find((node) => node !== from)
        const client = openIoredisCluster(t, name, cluster.source.cluster, { enableAutoPipelining })
        client.set('x', 'early')
        await toSource(client).pendingReplies(OPTIONS.connectTimeout)
        assert.equal(await from.command('GET', 'x'), 'early')

        const locks = distLock(client, { ...OPTIONS })
        const lock = await locks.acquire(t.name)
        const target = client.nodes().find(({ options }) => options.port === to.port)
        await Promise.all([target.ping(), cluster.move('x', to)])
        const resume = stall(target)
        client.set('x', 'redirected')
        const released = lock.release()

        await eventually(() => target.commandQueue.length > 0, 'the write is redirected')
        await roundTrips(locks)
        assert.equal(lock.state, 'held')
        resume()
        assert.equal(await released, true)
        assert.equal(await to.command('GET', 'x'), 'redirected')
      })
    }
  }
})

test('a release waits for a write that ioredis resends after a reconnect', async (t) => {
  const { client, locks } = await setUp(t)
  const lock = await locks.acquire('a')
  slowWrite(client)
  client.stream.destroy()
  await once(client, 'connect')
  client.stream.pause()

  const released = lock.release()

  await assertStillHeld(client)
  client.stream.resume()
  assert.equal(await released, true)
  assert.equal(await redis.command('GET', 'x'), 'new')
})

test('on a Cluster', async (t) => {
  const cluster = await startCluster(t, { args: ['--cluster-require-full-coverage', 'no'] })
  const node = await cluster.ownerOf('x')
  const [near, far] = await cluster.namesOn([node, cluster.primaries.find((one) => one !== node)])
  const open = async (t, name, settings) => {
    const client = openIoredisCluster(t, name, cluster.source.cluster, settings)
    await client.del('x')
    const connection = client.nodes().find(({ options }) => options.port === node.port)
    return { client, connection, locks: distLock(client, { ...OPTIONS }) }
  }

  for (const { name } of ioKinds) {
    await t.test(`${name}: only the node that owns the lock gets the full wait`, async (t) => {
      const { client, connection, locks } = await open(t, name)
      const [first, second] = await Promise.all(
        [1, 2].map(() => locks.acquire(near, { permits: 2 })),
      )
      const other = await locks.acquire(far)
      const resume = stall(connection)
      client.set('x', 'new')
      const releases = [first.release()]

      assert.equal(await other.release(), true)

      assert.notEqual(
        toSource(client).pendingReplies(OPTIONS.connectTimeout, second.key),
        undefined,
      )
      releases.push(second.release())
      await roundTrips(locks)
      assert.deepEqual([first.state, second.state], ['held', 'held'])
      resume()
      assert.deepEqual(await Promise.all(releases), [true, true])
    })
  }

  await t.test('a release waits for a write that the client retries', async (t) => {
    const { client, connection, locks } = await open(t, 'ioredis-5', { retryDelayOnTryAgain: 200 })
    const lock = await locks.acquire(far)
    const failOnce = `if redis.call('INCR', KEYS[1]) == 1 then return { err = 'TRYAGAIN later' } end`
    client.eval(failOnce, 1, 'x')
    await connection.ping()

    await lock.release()

    assert.equal(await node.command('GET', 'x'), '2')
  })
})

test('a release waits for the commands of any client of a quorum', async (t) => {
  const { client } = await setUp(t)
  const source = ['memory:one', client, 'memory:two']
  const lock = await distLock(source, { ...OPTIONS }).acquire('a')
  const resume = slowWrite(client)

  const released = lock.release()

  await roundTrips(distLock(source, { ...OPTIONS }))
  assert.equal(lock.state, 'held')
  resume()
  assert.equal(await released, true)
})

/** Acquires 'a' with renewal, writes, and then calls `release`. */
const afterAcquire = (release) => async (locks, write, client) => {
  const lock = await locks.acquire('a', { autoExtend: true })
  write()
  await release({ lock, locks, client })
  assert.equal(lock.state, 'released')
}

const WAYS_TO_RELEASE = {
  releaseLock: afterAcquire(({ lock, locks }) => locks.releaseLock('a', lock.id)),
  'extend(-1)': afterAcquire(({ lock }) => lock.extend(-1)),
  'close({ release: true })': afterAcquire(({ locks }) => locks.close({ release: true })),
  'a release before close()': afterAcquire(({ lock, locks }) =>
    Promise.all([lock.release(), locks.close()]),
  ),
  'a release before quit()': afterAcquire(({ lock, client }) =>
    Promise.all([lock.release(), client.quit()]),
  ),
  'the end of request': (locks, write) => locks.request('a', write),
  'the end of lead': (locks, write) => locks.lead('a', write),
  'close({ release: true }) during a request': async (locks, write) => {
    await new Promise((started) =>
      locks.request('a', () => new Promise(() => started())).catch(() => {}),
    )
    write()
    await locks.close({ release: true })
  },
}

for (const [way, run] of Object.entries(WAYS_TO_RELEASE)) {
  test(`${way} waits for a write, and the lock is renewed meanwhile`, async (t) => {
    const { client, locks } = await setUp(t, { options: { ttl: 1500 } })
    let resume
    const done = run(locks, () => void (resume = slowWrite(client)), client)
    await eventually(() => resume, 'the write is issued')

    const expiry = async () => Date.now() + (await redis.command('PTTL', 'lock:a'))
    const first = await expiry()
    await eventually(async () => (await expiry()) > first + 1400, 'the expiry moves')
    assert.equal(await redis.command('EXISTS', 'lock:a'), 1)
    resume()

    await done
    assert.deepEqual(await redis.lockKeys(), ['x'])
  })
}

test('later commands do not prolong the wait', async (t) => {
  const { client, locks } = await setUp(t)
  const [first, second] = await Promise.all([locks.acquire('b'), locks.acquire('a')])
  client.set('y', 1)
  const releases = [first.release()]
  const resume = slowWrite(client)
  releases.push(second.release())

  assert.equal(await releases[0], true)

  await assertStillHeld(client)
  resume()
  assert.equal(await releases[1], true)
})

test('the wait ends after connectTimeout', async (t) => {
  const { client, locks } = await setUp(t, { options: { connectTimeout: 1000 } })
  const lock = await locks.acquire('a')
  slowWrite(client)

  assert.equal(await lock.release(), true)
})

test('a release gives up on a command behind a blocking one', async (t) => {
  const { client, locks } = await setUp(t)
  const lock = await locks.acquire('a')
  client.blpop('empty', 0, () => {})
  client.set('x', 'new', () => {})

  assert.equal(await lock.release(), true)
})

for (const kind of kinds) {
  test(`${kind.name}: after a wait has run out, the connection is skipped until it replies`, async (t) => {
    const { client } = await setUp(t, { kind })
    const source = toSource(client)
    const resume = slowWrite(client)
    await source.pendingReplies(1)
    const written = kind.command(client, 'SET', 'y', 'new')

    assert.equal(source.pendingReplies(1), undefined)

    resume()
    await written
    client.set('z', 'new', () => {})
    assert.notEqual(source.pendingReplies(1), undefined)
  })
}

test('the clean-up after a loss does not hold up close', async (t) => {
  const { client, locks } = await setUp(t)
  const request = locks.request('a', ({ signal }) => {
    slowWrite(client)
    return Promise.all([once(signal, 'abort'), distLock(redis.url).forceRelease('a')])
  })
  await assert.rejects(request, { name: 'AbortError' })

  assert.equal(await locks.close({ drain: true }), undefined)
})

test('a command that times out in the client causes no scan of its queue', async (t) => {
  const { client } = await setUp(t)
  stall(client)
  const count = 200
  // Each one times out in a later turn of the event loop.
  const reads = Array.from({ length: count }, (_, number) => {
    client.options.commandTimeout = 2 * (number + 1)
    return assert.rejects(client.get('x'), /timed out/)
  })
  toSource(client).pendingReplies(OPTIONS.connectTimeout)
  let examined = 0
  client.commandQueue.get = (index) => (examined++, client.commandQueue.peekAt(index))

  await Promise.all(reads)

  assert.ok(examined < 20 * count, `${examined / count} scans`)
})

test("an extension waits for its own lock's release, but not for another holder's", async (t) => {
  const { client, locks } = await setUp(t)
  const [first, second] = await Promise.all([1, 2].map(() => locks.acquire('a', { permits: 2 })))
  const resume = slowWrite(client)
  const results = Promise.all([first.release(), first.extend(5000)])

  assert.equal(await second.extend(5000), true)

  resume()
  assert.deepEqual(await results, [true, false])
})

test('a release waits for a command that timed out in the client', async (t) => {
  const { client, locks } = await setUp(t, { settings: { commandTimeout: 1000 } })
  const lock = await locks.acquire('a')
  const resume = stall(client)
  const written = client.set('x', 'new')
  const released = lock.release()

  await assert.rejects(written, /timed out/)

  await assertStillHeld(client)
  resume()
  assert.equal(await released, true)
})

for (const resource of ['a', ['b', 'a']]) {
  test(`a single attempt for ${resource} succeeds behind the release of another manager`, async (t) => {
    const { client, locks } = await setUp(t, { settings: { prefix: 'app:' } })
    const lock = await locks.acquire('a')
    const resume = slowWrite(client)
    const other = distLock(client, { ...OPTIONS })

    const calls = [
      lock.release(),
      other.acquire(resource, { timeout: 0 }),
      locks.acquire(resource, { timeout: 0 }),
    ]

    assert.equal(await locks.getAcquiredLock('b'), null)
    assert.equal(other.stats().waiting, 1)
    resume()
    assert.deepEqual((await Promise.all(calls)).map(Boolean), [true, true, false])
  })
}

test('a call behind a release ends with its signal, timeout, manager or client', async (t) => {
  const { client, locks } = await setUp(t)
  const lock = await locks.acquire('a')
  const resume = slowWrite(client)
  const released = lock.release()
  const other = distLock(client, { ...OPTIONS })

  for (const call of [locks.acquire, (...args) => locks.request(...args, assert.fail)]) {
    await assert.rejects(call('a', { signal: AbortSignal.timeout(1) }), { name: 'TimeoutError' })
  }
  // On a frozen machine, the last attempt gets no reply in time.
  const isBusy = async () => (await locks.acquire('a', { timeout: 100 }).catch(() => {})) === false
  await eventually(isBusy, 'an acquire times out')
  await Promise.all([assert.rejects(other.acquire('a'), CLOSED), other.close()])
  const waiting = locks.acquire('a')
  client.quit(() => {})
  await assert.rejects(waiting, CLOSED)

  resume()
  assert.equal(await released, true)
  assert.deepEqual(await redis.lockKeys(), ['x'])
})

test('a request rejects if its lock is lost while the release waits', async (t) => {
  const { client, locks } = await setUp(t, { options: { ttl: 1500 } })
  let resume
  const request = locks.request('a', () => void (resume = slowWrite(client)))
  const rejected = assert.rejects(request, { name: 'AbortError' })
  await eventually(() => resume, 'the write is issued')
  const other = distLock(redis.url)

  await other.forceRelease('a')
  const next = await other.acquire('a')

  await rejected
  resume()
  assert.equal((await locks.getAcquiredLock('a')).id, next.id)
})

test('many releases examine each command once', async (t) => {
  const { client } = await setUp(t)
  const source = toSource(client)
  const reads = t.mock.method(client.commandQueue, 'get')

  const waits = Array.from({ length: 1000 }, () => {
    client.incr('x')
    return source.pendingReplies(OPTIONS.connectTimeout)
  })

  assert.ok(reads.mock.callCount() <= 2 * waits.length)
  await Promise.all(waits)
  assert.equal(await redis.command('GET', 'x'), '1000')
})

test('a release at exit does not wait', async (t) => {
  const options = { version: 'version 3', kind: 'ioredis-5', port: redis.port }
  const { code } = await runProgram(t, options, async ({ locks, client }) => {
    const [lock] = await Promise.all([locks.acquire('a', { ttl: 600_000 }), client.ping()])
    client.stream.cork()
    client.set('x', 'new')
    lock.release()
    locks.acquire('a', { ttl: 600_000 })
    process.exit()
  })

  assert.equal(code, 0)
  await eventually(async () => (await redis.lockKeys()).length === 0, 'the lock is released')
})

const SKIP_ON_NODE_18 =
  process.versions.node.startsWith('18.') &&
  'on Node 18, ioredis 5.11 traces every command, and so handles the rejection itself'

for (const [kind, event, skip] of [
  ['ioredis-5', 'unhandledRejection', SKIP_ON_NODE_18],
  ['redis-3.1', 'error'],
]) {
  test(
    `${kind}: the failure of an unawaited command is still reported as '${event}'`,
    { skip },
    async (t) => {
      const options = { version: 'version 3', kind, port: redis.port }
      const { messages } = await runProgram(t, options, async ({ locks, client, send }) => {
        process.on('unhandledRejection', () => send('unhandledRejection'))
        client.on('error', () => send('error'))
        const lock = await locks.acquire('a')
        client.incr(lock.key)
        send(await lock.release())
        client.quit()
      })

      assert.deepEqual(messages, [[event], [true]])
    },
  )
}
