'use strict'

// A server that evicts keys may evict locks. The manager warns once, and no call waits for the check.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../..')
const { runChild } = require('../support/child.js')
const { startGateway } = require('../support/gateway.js')
const { eventually } = require('../support/outcome.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const EVICTING = [
  ...['allkeys-lru', 'allkeys-lfu', 'allkeys-random'],
  ...['volatile-lru', 'volatile-lfu', 'volatile-random', 'volatile-ttl'],
]
const LIMITED = ['--maxmemory', '100mb', '--maxmemory-policy']

const redis = sharedRedis({
  users: { ada: 'on >secret ~* &* +@all -info', default: 'on nopass ~* &* +@all' },
  args: ['--maxmemory', '100mb', '--databases', 2 * EVICTING.length + 3],
})

/** The warnings that this process has emitted. */
const warnings = []
process.on('warning', (warning) => warnings.push(warning))
const warningsOf = (address) => warnings.filter(({ message }) => message.includes(address))

/** An unused database makes the settings unique, so the eviction policy is checked again. */
let database = 0
const otherSettings = () => `redis://127.0.0.1:${redis.port}/${++database}`

/** Makes calls until the new connection's eviction check has completed. Replies arrive in request order. */
async function connect(url) {
  const locks = distLock(url)
  await locks.getAcquiredLock('a')
  await locks.getAcquiredLock('a')
  await new Promise(setImmediate)
  return locks
}

test('there is no warning with noeviction or without a memory limit', async () => {
  await connect(otherSettings())
  await redis.command('CONFIG', 'SET', 'maxmemory', '0')
  await redis.command('CONFIG', 'SET', 'maxmemory-policy', 'allkeys-lru')
  await connect(otherSettings())

  await redis.command('CONFIG', 'SET', 'maxmemory', '100mb')
  assert.deepEqual(warningsOf(redis.port), [])
})

for (const policy of EVICTING) {
  test(`${policy} causes exactly one warning`, async () => {
    await redis.command('CONFIG', 'SET', 'maxmemory-policy', policy)

    await connect(otherSettings())
    await connect(otherSettings())

    const ofPolicy = () => warningsOf(redis.port).filter(({ message }) => message.includes(policy))
    await eventually(() => ofPolicy().length > 0, 'a warning')
    const [warning, ...others] = ofPolicy()
    assert.deepEqual(others, [])
    assert.equal(warning.name, 'DistLockWarning')
    assert.equal(warning.code, 'DIST_LOCK_EVICTION')
    assert.ok(warning.message.includes(`127.0.0.1:${redis.port}`), warning.message)
    assert.match(warning.message, /maxmemory-policy/)
    assert.match(warning.detail, /noeviction/)
  })
}

test('a user without permission for INFO can lock and gets no warning', async () => {
  await redis.command('CONFIG', 'SET', 'maxmemory-policy', 'allkeys-lru')
  const before = warnings.length
  const locks = await connect(`redis://ada:secret@127.0.0.1:${redis.port}`)

  assert.equal(await (await locks.acquire('a')).release(), true)
  assert.equal(warnings.length, before)
})

test('concurrent first calls also trigger the warning', async (t) => {
  const other = await startRedis(t, { args: [...LIMITED, 'volatile-ttl'] })
  const locks = distLock(`unix://${other.path}`)

  await Promise.all(Array.from({ length: 50 }, (_, n) => locks.acquire(`many:${n}`)))

  await eventually(() => warningsOf(other.path).length > 0, 'a warning')
})

test('a gateway that disconnects on INFO receives it only once, and locks still work', async (t) => {
  const gateway = await startGateway(t, redis, ([name]) =>
    name === 'INFO' ? 'hang up' : undefined,
  )
  const locks = distLock(gateway.url)

  assert.equal(await locks.getAcquiredLock('a'), null)
  const hungUp = () => gateway.seen.includes('INFO')
  await eventually(hungUp, 'INFO is sent')
  assert.equal(await (await locks.acquire('a')).release(), true)

  assert.equal(gateway.seen.filter((name) => name === 'INFO').length, 1)
})

/** Returns the stderr of a child process whose main thread and three workers use `server`. */
async function stderrOf(t, server, flags) {
  const main = async ({ distLock, thread, send, url }) => {
    await distLock(url).getAcquiredLock('a')
    for (let worker = 0; worker < 3; worker++) {
      const start = async ({ distLock, send, url }) => {
        const locks = distLock(url)
        await locks.getAcquiredLock('a')
        await locks.getAcquiredLock('a')
        send('done')
      }
      // Different settings make each worker check the server.
      await thread({ url: `${url}/${1 + worker}` }, start).waitFor('done')
    }
    await distLock(url).getAcquiredLock('a')
    send('end')
  }
  const { code, errors, messages } = await runChild(t, { url: server.url }, main, flags)
  assert.deepEqual([messages, code], [[['end']], 0], errors)
  return errors
}

test('the warning is emitted once per process across threads, and can be disabled', async (t) => {
  const other = await startRedis(t, { args: [...LIMITED, 'allkeys-lru'] })

  assert.equal((await stderrOf(t, other, [])).match(/DIST_LOCK_EVICTION/g).length, 1)
  const knowsFlag = process.allowedNodeEnvironmentFlags.has('--disable-warning')
  const flag = knowsFlag ? '--disable-warning=DIST_LOCK_EVICTION' : '--no-warnings'
  assert.equal(await stderrOf(t, other, [flag]), '')
})
