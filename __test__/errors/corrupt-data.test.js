'use strict'

// Locks whose data was corrupted, and foreign data under the lock prefix.

const assert = require('node:assert/strict')
const { before, beforeEach, test } = require('node:test')
const distLock = require('../..')
const { cli } = require('../support/cli.js')
const { managerFor } = require('../support/manager.js')
const { REVOKED_MESSAGE, eventually } = require('../support/outcome.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

let locks
const redis = sharedRedis()
before(async () => {
  await redis.started
  locks = distLock(redis.url)
})
beforeEach(() => redis.command('FLUSHALL'))

/** Commands that corrupt one part of the shared lock `bad`. */
const CORRUPTIONS = {
  'a holder': (id) => ['HSET', 'lock:bad', `=${id}`, 'text'],
  'its capacity': () => ['HSET', 'lock:bad', 'capacity', 'text'],
  'its queue': () => ['SET', 'dist-lock:queue:{lock:bad}', 'text'],
  'a waiter': () => ['ZADD', 'dist-lock:queue:{lock:bad}', 1, 'text'],
}

for (const [what, corrupt] of Object.entries(CORRUPTIONS)) {
  test(`query lists a corrupt lock as damaged, along with the healthy ones: ${what}`, async () => {
    await locks.acquire('good', 'ada')
    const { id } = await locks.acquire('bad', { mode: 'shared', owner: 'bob' })
    await redis.command(...corrupt(id))

    const { held, pending } = await locks.query()

    const found = [...held, ...pending].map(({ name, owner }) => `${name} ${owner}`)
    assert.ok(found.includes('good ada'))
    assert.ok(found.includes('bad (damaged)'))
  })
}

test('a corrupt shared holder lasts until its key expires or is force-released', async (t) => {
  const { id } = await locks.acquire('bad', { mode: 'shared', ttl: 60000 })
  await redis.command(...CORRUPTIONS['a holder'](id))
  // Without `ends`, the next operation scans the holders.
  await redis.command('HDEL', 'lock:bad', 'ends')
  const runCli = (...args) => cli(t, args, { DIST_LOCK_URL: redis.url })

  assert.equal(await locks.acquire('bad', { timeout: 0 }), false)
  assert.match((await runCli('ls')).stdout, /^bad +shared +\(damaged\) +– +\d+(\.\d)? s +0 +–$/m)
  assert.match((await runCli('release', 'bad')).stdout, /^released bad\b.*\(damaged\).*\n$/)
  assert.ok(await locks.acquire('bad', { timeout: 0 }))
})

test('a foreign hash with the field names of a lock is not modified', async () => {
  const names = ['id', 'owner', 'capacity', 'ends', 'queued', 'fence']
  const records = Array.from({ length: 2 ** names.length }, (_, some) => ({
    name: `record-${some}`,
    fields: ['title', ...names.filter((_, at) => some & (1 << at))].flatMap((name) => [name, '2']),
  }))
  for (const { name, fields } of records) await redis.command('HSET', `lock:${name}`, ...fields)

  const { held } = await locks.query()
  for (const { name, fields } of records) {
    await locks.getAcquiredLock(name)
    const results = await Promise.all([
      locks.acquire(name, { maxRetries: 1, retryDelay: 5 }),
      locks.acquire(name, { timeout: 0, mode: 'shared' }),
      locks.acquire([name, 'free'], { timeout: 0 }),
      locks.extendLock(name, 'other', 1000),
      locks.releaseLock(name, 'other'),
    ])

    assert.deepEqual(results, Array(5).fill(false), name)
    // With these two fields, the hash is indistinguishable from a lock, so a waiter adds its
    // marker.
    const looksLikeLock = fields.includes('id') && fields.includes('fence')
    const found = await redis.command('HGETALL', `lock:${name}`)
    assert.deepEqual(looksLikeLock ? found.slice(0, fields.length) : found, fields)
  }
  assert.equal(held.length, records.length)
})

test('a lock whose key starts with the queue prefix is listed', async () => {
  const beside = distLock(redis.url, { keyPrefix: 'dist-lock:' })

  const { held } = await beside.request('queue:mails', () => beside.query())

  assert.equal(held[0]?.name, 'queue:mails')
})

test('a request loses its lock when another program overwrites the key', async () => {
  const overwrite = () => redis.command('SET', 'lock:a', 'text')
  const isRevoked = ({ name, cause }) =>
    name === 'AbortError' && REVOKED_MESSAGE.test(cause.message)

  await assert.rejects(locks.request('a', overwrite), isRevoked)
  await redis.command('DEL', 'lock:a')
  const forever = () => overwrite().then(() => new Promise(() => {}))
  await assert.rejects(locks.request('a', { ttl: 3000 }, forever), isRevoked)
})

test('a holder loses its lock if the check after a reconnect finds a string at its key', async (t) => {
  const server = await startRedis(t)
  const { signal } = await managerFor(t, server.url).acquire('a', { ttl: 600000 })
  const listens = async () => (await server.command('PUBSUB', 'CHANNELS')).length > 0
  await eventually(listens, 'the Pub/Sub subscription')
  await server.command('SET', 'lock:a', 'text')

  for (const type of ['normal', 'pubsub']) await server.command('CLIENT', 'KILL', 'TYPE', type)

  await eventually(() => signal.aborted, 'the loss is signalled')
})

test('a string at the key counts as no lock on a minority of a quorum, and as an error on a majority', async (t) => {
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

test('a quorum of two reports WRONGTYPE like a single server', async (t) => {
  const servers = await Promise.all([0, 1].map(() => startRedis(t)))
  for (const server of servers) await server.command('SET', 'lock:text', 'no lock')
  const locks = distLock(servers.map(({ url }) => url))

  await assert.rejects(locks.getAcquiredLock('text'), { redisCode: 'WRONGTYPE' })
})
