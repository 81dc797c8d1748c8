'use strict'

// The Web Locks API with server failures, missing ACL permissions and misbehaving programs.

const assert = require('node:assert/strict')
const { beforeEach, test } = require('node:test')
const distLock = require('../..')
const { Manager } = require('../../lib/api/manager.js')
const { withDefaults } = require('../../lib/config/options.js')
const { toSource } = require('../../lib/config/source.js')
const { query } = require('../../lib/web-locks/query.js')
const { runChild } = require('../support/child.js')
const { TIMING_SLACK, eventually, failure } = require('../support/outcome.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const redis = sharedRedis({ users: { classic: 'on >secret ~lock:* &* +@all' } })
beforeEach(() => redis.command('FLUSHALL'))

const TTL = 1500

function openLocks(options) {
  const { host, port } = redis
  const [username, password] = ['administrator', 'administrator']
  return distLock({ host, port, username, password }, { ttl: TTL, ...options })
}

/**
 * Requests a lock and resolves once it is held. After `end()`, the callback runs `work` and
 * returns.
 */
async function holdUntilEnd(locks, name, work, options = {}) {
  let request, end
  const ended = new Promise((resolve) => (end = resolve))
  await new Promise((held) => {
    request = locks.request(name, options, () => {
      held()
      return ended.then(work)
    })
    request.catch(() => {})
  })
  return { request, end }
}

/** Holds a lock indefinitely. The request is expected to fail. */
const holdForever = (locks, name, options) => holdUntilEnd(locks, name, () => {}, options)

async function assertLost(request, limit) {
  const error = await failure(request, limit)
  assert.ok(error instanceof DOMException)
  assert.equal(error.name, 'AbortError')
  assert.equal(error.cause.code, 'ERR_LOCK_LOST')
}

test('query lists only locks with an empty keyPrefix, and strips the key prefix of the client', async () => {
  const { host, port } = redis
  const source = { host, port, username: 'administrator', password: 'administrator' }
  const [bare, prefixed] = [
    distLock(source, { keyPrefix: '' }),
    distLock({ ...source, keyPrefix: 'app:' }),
  ]
  const held = await bare.acquire('a')
  const waiting = bare.acquire('a')
  await eventually(async () => (await bare.query()).pending.length === 1, 'it waits')

  const names = async (locks) => (await locks.query()).held.map(({ name }) => name)
  assert.deepEqual(await names(bare), ['a'])
  await held.release()
  await (await waiting).release()
  await prefixed.acquire('b')
  assert.deepEqual(await names(prefixed), ['b'])
})

test('query lists a request once if its grant is delivered after the snapshot', async () => {
  const manager = new Manager(toSource('memory:late'), withDefaults({}))
  const lock = await manager.locks.acquire('a')
  // A fake request whose lock appears after it has been checked three times.
  const call = { locker: manager.locker(), key: 'lock:a' }
  const request = { request: { name: 'a', resource: 'a', mode: 'exclusive', owner: '' }, call }
  let checks = 0
  Object.defineProperty(request, 'lock', { get: () => (++checks > 3 ? lock : undefined) })
  manager.requests.add(request)

  const { held, pending } = await query(manager)

  assert.deepEqual([held.length, pending.length], [1, 0])
})

test('query lists a request as waiting if it is granted after the snapshot', async () => {
  const manager = new Manager(toSource('memory:soon'), withDefaults({}))
  const { fencingToken } = await distLock('memory:soon').acquire('a', 'of another')
  const call = { locker: manager.locker(), key: 'lock:a' }
  const request = { request: { name: 'a', resource: 'a', mode: 'exclusive', owner: '' }, call }
  manager.requests.add(request)

  const snapshot = query(manager)
  request.lock = { fencingToken: fencingToken + 1 }
  const { held, pending } = await snapshot

  assert.deepEqual(
    [held, pending].map(([{ owner }]) => owner),
    ['of another', ''],
  )
})

test('a request rejects when its lease expires, even if the server hangs', async (t) => {
  const locks = openLocks()
  const { request } = await holdForever(locks, 'a')
  t.after(() => redis.resume())

  await redis.pause()

  await assertLost(request, TTL)
})

test('a request fails if its lease ended while its callback blocked the event loop', async (t) => {
  const locks = openLocks()
  await locks.query()
  t.after(() => redis.resume())

  const request = locks.request('a', () => {
    process.kill(redis.pid, 'SIGSTOP')
    const end = performance.now() + TTL + 100
    while (performance.now() < end);
    return 'done'
  })

  await assertLost(request, TTL)
})

test('a hung server delays the result of a callback no longer than its lease', async (t) => {
  const locks = openLocks()
  t.after(() => redis.resume())
  const returns = await holdUntilEnd(locks, 'a', () => 'returned')
  const throws = await holdUntilEnd(locks, 'b', () => Promise.reject('thrown'))
  await redis.pause()
  const started = performance.now()

  returns.end()
  throws.end()

  assert.equal(await returns.request, 'returned')
  assert.equal(await failure(throws.request, TTL), 'thrown')
  assert.ok(performance.now() - started < TTL + TIMING_SLACK)
})

test('the lock of a request that ends while the server rejects writes is released once writes work', async (t) => {
  const server = await startRedis(t)
  const locks = distLock(server.url)

  const done = await locks.request('a', async () => {
    await server.command('CONFIG', 'SET', 'min-replicas-to-write', 1)
    return 'done'
  })
  assert.equal(done, 'done')
  await server.command('CONFIG', 'SET', 'min-replicas-to-write', 0)

  await eventually(async () => (await server.command('EXISTS', 'lock:a')) === 0, 'it is free')
})

test('requests reject when their keys are deleted, and waiters are served', async () => {
  const locks = openLocks()
  const { request: exclusive } = await holdForever(locks, 'a')
  const { request: shared } = await holdForever(locks, 'b', { mode: 'shared' })
  const waiting = [locks.request('a', () => 'a'), locks.request('b', () => 'b')]
  await eventually(async () => (await locks.query()).pending.length === 2, 'both wait')

  await redis.command('FLUSHALL')

  await assertLost(exclusive, TTL)
  await assertLost(shared, TTL)
  assert.deepEqual(await Promise.all(waiting), ['a', 'b'])
})

test('the lock of a request stays lost while its callback is still running', async () => {
  const locks = distLock('memory:long lost')
  let lock
  const request = locks.request('a', { ttl: 100 }, (held) => {
    lock = held
    return locks.forceRelease('a').then(() => new Promise(() => {}))
  })
  await assert.rejects(request, { name: 'AbortError' })

  // After the ttl, other acquires could prune its record.
  await new Promise((resolve) => setTimeout(resolve, 400))
  await Promise.all(Array.from({ length: 200 }, (_, at) => locks.acquire(`other ${at}`)))

  assert.equal(lock.state, 'lost')
})

test('the signal of a request does not fire after its release, however many run at once', async () => {
  const locks = distLock('memory:many')
  const signals = []
  const work = async (name) => {
    for (let round = 0; round < 6; round++) {
      await locks.request(name, async ({ signal }) => signals.push(signal))
    }
  }

  await Promise.all(Array.from({ length: 500 }, (_, at) => work(`${at}`)))
  await locks.query()

  assert.equal(signals.filter(({ aborted }) => aborted).length, 0)
})

test('requests reject when the server restarts without its data, and waiters are served', async () => {
  const locks = openLocks()
  const { request } = await holdForever(locks, 'a', { mode: 'shared' })
  const waiting = locks.request('a', () => 'served')
  await eventually(async () => (await locks.query()).pending.length === 1, 'one waits')

  await redis.restart()

  await assertLost(request, TTL)
  assert.equal(await waiting, 'served')
})

test('a steal from a hung server fails at its timeout', async (t) => {
  const locks = openLocks()
  await locks.query()
  t.after(() => redis.resume())
  await redis.pause()

  const error = await failure(locks.request('a', { steal: true, timeout: 200 }, assert.fail), 200)

  assert.equal(error.code, 'ERR_LOCK_UNKNOWN')
})

test('polling mode supports exclusive requests, and rejects shared ones and steal', async () => {
  const { host, port } = redis
  const locks = distLock({ host, port, username: 'classic', password: 'secret' })
  assert.equal((await locks.info()).mode, 'classic')

  const order = await locks.request('a', async (lock) => {
    assert.equal(lock.fencingToken, undefined)
    assert.equal(await locks.request('a', { ifAvailable: true }, (other) => other), null)
    const { held } = await locks.query()
    assert.deepEqual(
      held.map(({ name, mode }) => [name, mode]),
      [['a', 'exclusive']],
    )
    return 'done'
  })

  assert.equal(order, 'done')
  for (const options of [{ mode: 'shared' }, { steal: true }]) {
    await assert.rejects(locks.request('a', options, assert.fail), { code: 'ERR_LOCK_UNSUPPORTED' })
  }
})

test('in polling mode, query lists the waiting requests of its own manager with their owners', async () => {
  const { host, port } = redis
  const locks = distLock({ host, port, username: 'classic', password: 'secret' })
  const held = await locks.acquire('a', 'first')
  const waiting = ['second', 'third'].map((owner) => locks.request('a', { owner }, () => {}))

  const { pending } = await locks.query()

  assert.deepEqual(
    pending.map(({ name, owner, position }) => [name, owner, position]),
    [
      ['a', 'second', 1],
      ['a', 'third', 2],
    ],
  )
  const ages = eventually(async () => (await locks.query()).pending[0].age > 0, 'it has an age')
  await ages.finally(() => held.release())
  await Promise.all(waiting)
})

test('the lock of a callback that never ends survives garbage collection', async (t) => {
  const { messages, code, errors } = await runChild(
    t,
    {},
    async ({ distLock, send }) => {
      const locks = distLock('memory:', { ttl: 1200 })
      await new Promise((held) => {
        locks.request('a', () => {
          held()
          return new Promise(() => {})
        })
      })
      const end = Date.now() + 2600
      while (Date.now() < end) {
        globalThis.gc()
        await new Promise((resolve) => setTimeout(resolve, 50))
      }
      send(await locks.request('a', { ifAvailable: true }, (lock) => lock))
    },
    ['--expose-gc'],
  )

  assert.equal(code, 0, errors)
  assert.deepEqual(messages, [[null]])
})

test('a waiting request keeps its process alive, but a callback that never ends does not', async (t) => {
  const { code, errors } = await runChild(t, {}, ({ distLock }) => {
    distLock('memory:').request('a', () => new Promise(() => {}))
  })
  assert.equal(code, 0, errors)

  const locks = openLocks()
  const { request, end } = await holdUntilEnd(locks, 'a', () => {})
  const waiting = runChild(t, { source: redis.url }, ({ distLock, send, source }) => {
    distLock(source).request('a', () => send('served'))
  })
  await eventually(async () => (await locks.query()).pending.length === 1, 'it waits')
  end()
  await request
  assert.deepEqual((await waiting).messages, [['served']])
})

test('an unhandled failure of a request causes exactly one unhandled rejection', async (t) => {
  const { messages } = await runChild(t, {}, async ({ distLock, send, until }) => {
    let count = 0
    process.on('unhandledRejection', (reason) => {
      count++
      send('unhandled', reason?.name ?? reason)
    })
    const locks = distLock('memory:')
    const controller = new AbortController()
    await locks.request('a', async () => {
      locks.request('a', { signal: controller.signal }, () => {})
      controller.abort('aborted')
    })
    locks.request('b', () => Promise.reject('rejected'))
    await until(() => count === 2)
    let fail
    const stolen = locks.request('c', () => new Promise((_, reject) => (fail = reject)))
    const reported = stolen.catch((error) => send('stolen', error.name))
    await until(() => fail)
    await locks.request('c', { steal: true }, () => {})
    await reported
    fail(new Error('too late'))
  })

  assert.deepEqual(messages, [
    ['unhandled', 'aborted'],
    ['unhandled', 'rejected'],
    ['stolen', 'AbortError'],
  ])
})

test('a lock lost while its callback blocks is reported as lost, although other threads keep acquiring', async (t) => {
  const { messages, errors } = await runChild(t, {}, async ({ distLock, send, thread }) => {
    const locks = distLock('memory:')
    await locks.info()
    const gate = new Int32Array(new SharedArrayBuffer(4))
    const worker = thread({ gate }, ({ distLock, send, gate }) => {
      const work = (lock) => {
        send('holds')
        Atomics.wait(gate, 0, 0)
        send(lock.state)
      }
      distLock('memory:')
        .request('a', { ttl: 100, maxHold: 100 }, work)
        .catch(() => send('ended'))
    })
    await worker.waitFor('holds')
    // After the ttl, other acquires could prune its record.
    await new Promise((resolve) => setTimeout(resolve, 500))
    await Promise.all(Array.from({ length: 200 }, (_, at) => locks.acquire(`other ${at}`)))
    Atomics.store(gate, 0, 1)
    Atomics.notify(gate, 0)
    await worker.waitFor('lost')
    send('reported')
  })

  assert.deepEqual(messages, [['reported']], errors)
})

test('query lists a request once after its client has authenticated again', async (t) => {
  const client = new (require('ioredis-5'))(redis.port, redis.host)
  t.after(() => client.disconnect())
  const locks = distLock(client)
  await openLocks().acquire('a', { ttl: 60_000 })
  locks.request('a', () => {}).catch(() => {})
  await eventually(() => redis.command('EXISTS', 'dist-lock:queue:{lock:a}'), 'it waits')

  await client.auth('administrator', 'administrator')

  assert.equal((await locks.query()).pending.length, 1)
})
