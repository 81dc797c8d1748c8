'use strict'

// The Web Locks API where something goes wrong: with the server, the rights of a user, the program.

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

/** Requests a lock; resolves once it is held, until `end` is called and for as long as `work` takes then. */
async function holdUntilTold(locks, name, work, options = {}) {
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

/** The same for ever; the request is expected to fail. */
const holdForEver = (locks, name, options) => holdUntilTold(locks, name, () => {}, options)

async function assertLost(request, limit) {
  const error = await failure(request, limit)
  assert.ok(error instanceof DOMException)
  assert.equal(error.name, 'AbortError')
  assert.equal(error.cause.code, 'ERR_LOCK_LOST')
}

test('query tells only locks though their keys have no prefix, and names without that of the client', async () => {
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

test('query tells a request once that hears of its lock only after the answer', async () => {
  const manager = new Manager(toSource('memory:late'), withDefaults({}))
  const lock = await manager.locks.acquire('a')
  // What a request leaves there. It hears of its lock when it has been looked at three times.
  const call = { locker: manager.locker(), key: 'lock:a' }
  const request = { name: 'a', mode: 'exclusive', owner: '', ifAvailable: false, call }
  let looks = 0
  Object.defineProperty(request, 'lock', { get: () => (++looks > 3 ? lock : undefined) })
  manager.requests.add(request)

  const { held, pending } = await query(manager)

  assert.deepEqual([held.length, pending.length], [1, 0])
})

test('query tells a request as waiting that gets its lock after the answer', async () => {
  const manager = new Manager(toSource('memory:soon'), withDefaults({}))
  const { fencingToken } = await distLock('memory:soon').acquire('a', 'of another')
  const call = { locker: manager.locker(), key: 'lock:a' }
  const request = { name: 'a', mode: 'exclusive', owner: '', ifAvailable: false, call }
  manager.requests.add(request)

  const answer = query(manager)
  request.lock = { fencingToken: fencingToken + 1 }
  const { held, pending } = await answer

  assert.deepEqual(
    [held, pending].map(([{ owner }]) => owner),
    ['of another', ''],
  )
})

test('a request fails when its lease is over, however silent the server is', async (t) => {
  const locks = openLocks()
  const { request } = await holdForEver(locks, 'a')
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

test('what a callback returned or threw is held up by a silent server no longer than its lease lasts', async (t) => {
  const locks = openLocks()
  t.after(() => redis.resume())
  const returns = await holdUntilTold(locks, 'a', () => 'returned')
  const throws = await holdUntilTold(locks, 'b', () => Promise.reject('thrown'))
  await redis.pause()
  const started = performance.now()

  returns.end()
  throws.end()

  assert.equal(await returns.request, 'returned')
  assert.equal(await failure(throws.request, TTL), 'thrown')
  assert.ok(performance.now() - started < TTL + TIMING_SLACK)
})

test('the lock of a request that ends while the server refuses to write is free soon after that', async (t) => {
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

test('requests fail when their locks are deleted, and those who wait are served', async () => {
  const locks = openLocks()
  const { request: exclusive } = await holdForEver(locks, 'a')
  const { request: shared } = await holdForEver(locks, 'b', { mode: 'shared' })
  const waiting = [locks.request('a', () => 'a'), locks.request('b', () => 'b')]
  await eventually(async () => (await locks.query()).pending.length === 2, 'both wait')

  await redis.command('FLUSHALL')

  await assertLost(exclusive, TTL)
  await assertLost(shared, TTL)
  assert.deepEqual(await Promise.all(waiting), ['a', 'b'])
})

test('the lock of a request says that it is lost for as long as its callback goes on', async () => {
  const locks = distLock('memory:long lost')
  let lock
  const request = locks.request('a', { ttl: 100 }, (held) => {
    lock = held
    return locks.forceRelease('a').then(() => new Promise(() => {}))
  })
  await assert.rejects(request, { name: 'AbortError' })

  // By then it may be forgotten, in favour of others.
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

test('requests fail when the server lost its memory, and those who wait are served', async () => {
  const locks = openLocks()
  const { request } = await holdForEver(locks, 'a', { mode: 'shared' })
  const waiting = locks.request('a', () => 'served')
  await eventually(async () => (await locks.query()).pending.length === 1, 'one waits')

  await redis.restart()

  await assertLost(request, TTL)
  assert.equal(await waiting, 'served')
})

test('who steals from a silent server gives up at its timeout', async (t) => {
  const locks = openLocks()
  await locks.query()
  t.after(() => redis.resume())
  await redis.pause()

  const error = await failure(locks.request('a', { steal: true, timeout: 200 }, assert.fail), 200)

  assert.equal(error.code, 'ERR_LOCK_UNKNOWN')
})

test('where there is no queue an exclusive request works, and a shared one says why not', async () => {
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

test('where there is no queue query tells the requests of its manager that wait, and who they are', async () => {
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

test('a lock whose callback never ends is kept, though nobody has a reference to anything of it', async (t) => {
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

test('a callback that never ends keeps no program alive, a request that waits does', async (t) => {
  const { code, errors } = await runChild(t, {}, ({ distLock }) => {
    distLock('memory:').request('a', () => new Promise(() => {}))
  })
  assert.equal(code, 0, errors)

  const locks = openLocks()
  const { request, end } = await holdUntilTold(locks, 'a', () => {})
  const waiting = runChild(t, { source: redis.url }, ({ distLock, send, source }) => {
    distLock(source).request('a', () => send('served'))
  })
  await eventually(async () => (await locks.query()).pending.length === 1, 'it waits')
  end()
  await request
  assert.deepEqual((await waiting).messages, [['served']])
})

test('what a request fails with and nobody looks at is one unhandled rejection, and no more', async (t) => {
  const { messages } = await runChild(t, {}, async ({ distLock, send }) => {
    process.on('unhandledRejection', (reason) => send('unhandled', reason?.name ?? reason))
    const locks = distLock('memory:')
    const controller = new AbortController()
    await locks.request('a', async () => {
      locks.request('a', { signal: controller.signal }, () => {})
      controller.abort('aborted')
    })
    locks.request('b', () => Promise.reject('rejected'))
    await new Promise((resolve) => setTimeout(resolve, 50))
    const stolen = locks.request('c', async () => {
      await new Promise((resolve) => setTimeout(resolve, 100))
      throw new Error('too late')
    })
    stolen.catch((error) => send('stolen', error.name))
    await locks.request('c', { steal: true }, () => {})
    await new Promise((resolve) => setTimeout(resolve, 200))
  })

  assert.deepEqual(messages, [
    ['unhandled', 'aborted'],
    ['unhandled', 'rejected'],
    ['stolen', 'AbortError'],
  ])
})

test('a lock that is lost while its callback blocks says so, though other threads go on', async (t) => {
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
    // By then it might be forgotten, in favour of others.
    await new Promise((resolve) => setTimeout(resolve, 500))
    await Promise.all(Array.from({ length: 200 }, (_, at) => locks.acquire(`other ${at}`)))
    Atomics.store(gate, 0, 1)
    Atomics.notify(gate, 0)
    await worker.waitFor('lost')
    send('told')
  })

  assert.deepEqual(messages, [['told']], errors)
})

test('query tells a request once whose client has logged in anew since', async (t) => {
  const client = new (require('ioredis-5'))(redis.port, redis.host)
  t.after(() => client.disconnect())
  const locks = distLock(client)
  await openLocks().acquire('a', { ttl: 60_000 })
  locks.request('a', () => {}).catch(() => {})
  await eventually(() => redis.command('EXISTS', 'dist-lock:queue:{lock:a}'), 'it waits')

  await client.auth('administrator', 'administrator')

  assert.equal((await locks.query()).pending.length, 1)
})
