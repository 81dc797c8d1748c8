'use strict'

// The order in which version 2 executed calls and invoked callbacks.

const assert = require('node:assert/strict')
const { callAsync, bothVersions, recordCall } = require('../support/both-versions.js')

const { differs, each, same } = bothVersions()

each('the first of several acquires in one tick gets the lock', async ({ distLock, client }) => {
  const locks = distLock(client, { maxRetries: 0 })

  const owners = ['first', 'second', 'third', 'fourth', 'fifth']
  const got = await Promise.all(owners.map((owner) => callAsync(locks.acquire, 'a', owner)))

  assert.deepEqual(
    got.map((lock) => lock && lock.owner),
    ['first', false, false, false, false],
  )
})

each(
  'the first acquire in a tick gets the lock, even across two managers',
  async ({ distLock, client }) => {
    const [one, other] = [
      distLock(client, { maxRetries: 0 }),
      distLock(client, { maxRetries: 0, ttl: 50000 }),
    ]

    for (let round = 0; round < 10; round++) {
      const name = `round ${round}`
      const got = await Promise.all([callAsync(other.acquire, name), callAsync(one.acquire, name)])

      assert.equal(got[0].acquiredOnAttempt, 1)
      assert.equal(got[1], false)
    }
  },
)

each('a lock released in the same tick can be acquired', async ({ distLock, client }) => {
  const locks = distLock(client, { maxRetries: 0 })

  for (let round = 0; round < 10; round++) {
    const lock = await callAsync(locks.acquire, 'a')
    const [released, next] = await Promise.all([
      callAsync(lock.release),
      callAsync(locks.acquire, 'a'),
    ])

    assert.equal(released, true)
    assert.notEqual(next, false)
    await callAsync(next.release)
  }
})

each('a lock released in the same tick can be acquired through another manager', async (world) => {
  const { distLock, client } = world
  const [one, other] = [distLock(client), distLock(client, { maxRetries: 0 })]

  for (let round = 0; round < 10; round++) {
    const lock = await callAsync(one.acquire, 'a')
    const [released, next] = await Promise.all([
      callAsync(lock.release),
      callAsync(other.acquire, 'a'),
    ])

    assert.equal(released, true)
    assert.notEqual(next, false)
    await callAsync(next.release)
  }
})

each(
  'an acquire sees only the calls that were made before it',
  async ({ locks, distLock, client }) => {
    const impatient = distLock(client, { maxRetries: 0 })

    for (let round = 0; round < 20; round++) {
      const lock = await callAsync(locks.acquire, 'a')
      const [early, released, late] = await Promise.all([
        callAsync(impatient.acquire, 'a', 'early'),
        callAsync(lock.release),
        callAsync(impatient.acquire, 'a', 'late'),
      ])

      assert.equal(early, false)
      assert.equal(released, true)
      assert.equal(late.owner, 'late')
      await callAsync(late.release)
    }
  },
)

same('a lock can be looked up in the tick of its acquire', async ({ locks }) =>
  Promise.all([
    recordCall((callback) => locks.getAcquiredLock('a', callback)),
    recordCall((callback) => locks.acquire('a', 'me', callback)),
    recordCall((callback) => locks.getAcquiredLock('a', callback)),
  ]),
)

same('calls on a held lock in one tick take effect in order', async ({ locks }) => {
  const { id } = await callAsync(locks.acquire, 'a', 'old')

  return Promise.all([
    recordCall((callback) => locks.getAcquiredLock('a', callback)),
    recordCall((callback) => locks.extendLock('a', id, 5000, callback)),
    recordCall((callback) => locks.releaseLock('a', id, callback)),
    recordCall((callback) => locks.releaseLock('a', id, callback)),
    recordCall((callback) => locks.getAcquiredLock('a', callback)),
    recordCall((callback) => locks.acquire('a', 'new', callback)),
    recordCall((callback) => locks.getAcquiredLock('a', callback)),
    recordCall((callback) => locks.extendLock('a', id, 5000, callback)),
  ])
})

same('callbacks for calls in one tick run in call order', async ({ locks, distLock, client }) => {
  const impatient = distLock(client, { maxRetries: 0 })
  const { id } = await callAsync(locks.acquire, 'a')
  const order = []
  const next = (name) => new Promise((resolve) => (next[name] = () => resolve(order.push(name))))

  const all = [next('get'), next('extend'), next('acquire'), next('release'), next('other')]
  locks.getAcquiredLock('a', next.get)
  locks.extendLock('a', id, 5000, next.extend)
  impatient.acquire('a', next.acquire)
  locks.releaseLock('a', id, next.release)
  locks.acquire('b', next.other)
  await Promise.all(all)

  return order
})

each('the client sees a lock in its callback', async ({ locks, client, kind }) => {
  const id = await new Promise((resolve, reject) => {
    locks.acquire('a', (error, lock) => {
      if (error) return reject(error)
      kind.command(client, 'hget', 'lock:a', 'id').then((found) => {
        assert.equal(found, lock.id)
        resolve(found)
      }, reject)
    })
  })

  assert.notEqual(id, null)
})

each('the client sees an extension in its callback', async ({ distLock, client, kind }) => {
  const lock = await callAsync(distLock(client, { ttl: 20000 }).acquire, 'a')

  const pttl = await new Promise((resolve, reject) => {
    lock.extend(90000, (error) => {
      if (error) return reject(error)
      kind.command(client, 'pttl', 'lock:a').then(resolve, reject)
    })
  })

  assert.ok(pttl > 60000 && pttl <= 90000, `pttl ${pttl}`)
})

each('the client sees a release in its callback', async ({ locks, client, kind }) => {
  const lock = await callAsync(locks.acquire, 'a')

  const exists = await new Promise((resolve, reject) => {
    lock.release((error) => {
      if (error) return reject(error)
      kind.command(client, 'exists', 'lock:a').then(resolve, reject)
    })
  })

  assert.equal(exists, 0)
})

/** Kills the client's connection, so that it buffers commands until it reconnects. */
async function hangUp({ client, kind, redis }) {
  const id = await kind.command(client, 'client', 'id')
  const end = kind.name.startsWith('ioredis') ? 'close' : 'end'
  // Some clients emit ECONNRESET first, so `once` cannot be used.
  const broken = new Promise((resolve) => client.once(end, resolve))
  await redis.command('CLIENT', 'KILL', 'ID', id)
  await broken
}

each('the next holder sees writes that the client buffered before the release', async (world) => {
  const { locks, distLock, client, kind, open, redis } = world
  const lock = await callAsync(locks.acquire, 'a')
  const next = callAsync(distLock(open(), { retryDelay: 5 }).acquire, 'a')
  await hangUp(world)

  kind.command(client, 'set', 'written', 'before').catch(() => {})
  const released = callAsync(lock.release)
  await next

  assert.equal(await redis.command('GET', 'written'), 'before')
  assert.equal(await released, true)
})

each(
  'a client may quit right after a release that waits for its buffered commands',
  async (world) => {
    const lock = await callAsync(world.locks.acquire, 'a')
    await hangUp(world)

    world.kind.command(world.client, 'set', 'written', 'before').catch(() => {})
    const released = callAsync(lock.release)
    const quit = world.client.quit()

    assert.equal(await released, true)
    assert.equal(await world.redis.command('GET', 'written'), 'before')
    await quit
  },
)

differs('a release does not wait for a blocking command on the client', async (world) => {
  const lock = await callAsync(world.locks.acquire, 'a')
  await hangUp(world)
  world.kind.command(world.client, 'blpop', 'jobs', '0').catch(() => {})
  const started = performance.now()

  assert.equal(await callAsync(lock.release), true)

  assert.ok(performance.now() - started < 5000)
})

differs('the next holder sees writes that the client buffered inside request()', async (world) => {
  const { locks, distLock, client, kind, open, redis } = world
  let next

  await locks.request('a', async () => {
    next = callAsync(distLock(open()).acquire, 'a')
    await hangUp(world)
    kind.command(client, 'set', 'written', 'before').catch(() => {})
  })
  await next

  assert.equal(await redis.command('GET', 'written'), 'before')
})

differs(
  'a release that waits for buffered commands settles when the client is closed',
  async (world) => {
    const lock = await callAsync(world.locks.acquire, 'a')
    await hangUp(world)
    world.kind.command(world.client, 'set', 'written', 'before').catch(() => {})
    const started = performance.now()

    const released = callAsync(lock.release)
    for (const close of Object.values(world.kind.closers)) close(world.client)

    await released.then(null, () => {})
    assert.ok(performance.now() - started < 5000)
  },
  { kinds: ['redis-0.8', 'redis-0.10', 'redis-0.12', 'redis-3.1', 'ioredis-5'] },
)

each(
  'an extension is sent before synchronous work that follows it',
  async ({ distLock, client }) => {
    const lock = await callAsync(distLock(client, { ttl: 1000 }).acquire, 'a')

    const extended = callAsync(lock.extend, 60000)
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1100)
    await extended

    assert.equal((await callAsync(distLock(client).getAcquiredLock, 'a'))?.id, lock.id)
  },
)
