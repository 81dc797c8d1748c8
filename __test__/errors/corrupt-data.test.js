'use strict'

// Locks in whose data somebody else has written, and data of others among locks.

const assert = require('node:assert/strict')
const { before, beforeEach, test } = require('node:test')
const distLock = require('../..')
const { cli } = require('../support/cli.js')
const { managerFor } = require('../support/manager.js')
const { eventually } = require('../support/outcome.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

let locks
const redis = sharedRedis()
before(async () => {
  await redis.started
  locks = distLock(redis.url)
})
beforeEach(() => redis.command('FLUSHALL'))

/** What overwrites a part of the lock `bad`, which is shared. */
const DAMAGES = {
  'a share': (id) => ['HSET', 'lock:bad', `=${id}`, 'text'],
  'how many may share it': () => ['HSET', 'lock:bad', 'capacity', 'text'],
  'its queue': () => ['SET', 'dist-lock:queue:{lock:bad}', 'text'],
  'a waiter': () => ['ZADD', 'dist-lock:queue:{lock:bad}', 1, 'text'],
}

for (const [what, damage] of Object.entries(DAMAGES)) {
  test(`a lock is told to be damaged, and the others are told: ${what}`, async () => {
    await locks.acquire('good', 'ada')
    const { id } = await locks.acquire('bad', { mode: 'shared', owner: 'bob' })
    await redis.command(...damage(id))

    const { held, pending } = await locks.query()

    const found = [...held, ...pending].map(({ name, owner }) => `${name} ${owner}`)
    assert.ok(found.includes('good ada'))
    assert.ok(found.includes('bad (damaged)'))
  })
}

test('a share that cannot be read is held as long as its lock, or until that is released', async (t) => {
  const { id } = await locks.acquire('bad', { mode: 'shared', ttl: 60000 })
  await redis.command(...DAMAGES['a share'](id))
  // The time before which nobody looks at the shares.
  await redis.command('HDEL', 'lock:bad', 'ends')
  const ask = (...args) => cli(t, args, { DIST_LOCK_URL: redis.url })

  assert.equal(await locks.acquire('bad', { timeout: 0 }), false)
  assert.match((await ask('ls')).stdout, /^bad +shared +\(damaged\) +– +\d+(\.\d)? s +0$/m)
  assert.equal((await ask('release', 'bad')).stdout, 'released bad, which (damaged) held\n')
  assert.ok(await locks.acquire('bad', { timeout: 0 }))
})

test('a record of another program stays as it is, though its fields are called as those of a lock', async () => {
  const names = ['id', 'owner', 'capacity', 'ends', 'queued', 'fence']
  const records = Array.from({ length: 2 ** names.length }, (_, some) => ({
    name: `record-${some}`,
    fields: ['title', ...names.filter((_, at) => some & (1 << at))].flatMap((name) => [name, '2']),
  }))
  for (const { name, fields } of records) await redis.command('HSET', `lock:${name}`, ...fields)

  const { held } = await locks.query()
  for (const { name, fields } of records) {
    await locks.getAcquiredLock(name)
    const answers = await Promise.all([
      locks.acquire(name, { maxRetries: 1, retryDelay: 5 }),
      locks.acquire(name, { timeout: 0, mode: 'shared' }),
      locks.acquire([name, 'free'], { timeout: 0 }),
      locks.extendLock(name, 'other', 1000),
      locks.releaseLock(name, 'other'),
    ])

    assert.deepEqual(answers, Array(5).fill(false), name)
    // With these two, it cannot be told from a lock, and a waiter leaves its mark.
    const isLike = fields.includes('id') && fields.includes('fence')
    const found = await redis.command('HGETALL', `lock:${name}`)
    assert.deepEqual(isLike ? found.slice(0, fields.length) : found, fields)
  }
  assert.equal(held.length, records.length)
})

test('a lock whose key begins like that of a queue is listed', async () => {
  const beside = distLock(redis.url, { keyPrefix: 'dist-lock:' })

  const { held } = await beside.request('queue:mails', () => beside.query())

  assert.equal(held[0]?.name, 'queue:mails')
})

test('a request whose key another program has overwritten has lost its lock', async () => {
  const overwrite = () => redis.command('SET', 'lock:a', 'text')
  const isGone = ({ name, cause }) => name === 'AbortError' && !/lease/.test(cause.message)

  await assert.rejects(locks.request('a', overwrite), isGone)
  await redis.command('DEL', 'lock:a')
  const forEver = () => overwrite().then(() => new Promise(() => {}))
  await assert.rejects(locks.request('a', { ttl: 3000 }, forEver), isGone)
})

test('a holder that looks its lock up after an outage, and finds a string, has lost it', async (t) => {
  const server = await startRedis(t)
  const { signal } = await managerFor(t, server.url).acquire('a', { ttl: 600000 })
  const listens = async () => (await server.command('PUBSUB', 'CHANNELS')).length > 0
  await eventually(listens, 'it listens')
  await server.command('SET', 'lock:a', 'text')

  for (const type of ['normal', 'pubsub']) await server.command('CLIENT', 'KILL', 'TYPE', type)

  await eventually(() => signal.aborted, 'it is told')
})

test('a string on one of several servers is no lock there, and on most of them an error', async (t) => {
  const servers = [redis, await startRedis(t), await startRedis(t)]
  const locks = managerFor(
    t,
    servers.map(({ url }) => url),
  )
  await servers[2].stop()

  await servers[0].command('SET', 'lock:a', 'text')
  assert.deepEqual((await locks.query()).held, [])
  assert.equal(await locks.extendLock('a', 'id', 1000), false)
  await servers[1].command('SET', 'lock:a', 'text')

  await assert.rejects(locks.getAcquiredLock('a'), { redisCode: 'WRONGTYPE' })
})

test('independent servers say of a key that is no lock what one server says, however many they are', async (t) => {
  const servers = await Promise.all([0, 1].map(() => startRedis(t)))
  for (const server of servers) await server.command('SET', 'lock:text', 'no lock')
  const locks = distLock(servers.map(({ url }) => url))

  await assert.rejects(locks.getAcquiredLock('text'), { redisCode: 'WRONGTYPE' })
})
