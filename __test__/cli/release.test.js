'use strict'

// `dist-lock release` with many holders, no owner, or Redlock. See also `ls.test.js`.
//
// Known limits that do not affect safety:
// - With Redlock, `release` succeeds on a majority and waits one more second for the others. A slower server
//   keeps the key until it expires, and this is not reported.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { test } = require('node:test')
const distLock = require('../..')
const { cli, cliInProcess } = require('../support/cli.js')
const { managerFor } = require('../support/manager.js')
const { eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { queued } = require('../support/queue.js')
const { startRedis } = require('../support/redis.js')

test('the text output lists the first five holders, and --json lists all', async () => {
  const locks = distLock('memory:cli-release')
  const owners = ['a', 'b', 'c', 'd', 'e', 'f', 'g']
  for (const owner of owners) await locks.acquire('shop', { owner, mode: 'shared' })
  const release = (...args) =>
    cliInProcess(['release', '--url', 'memory:cli-release', ...args, 'shop'])

  const refused = await release('--json', '--token', '1')
  const released = await release()

  assert.deepEqual(
    JSON.parse(refused.stdout).held.map(({ owner }) => owner),
    owners,
  )
  assert.equal(released.stdout, 'released shop, held by a, b, c, d, e and 2 more\n')
})

test('--token revokes one permit, notifies its holder and admits the next waiter', async (t) => {
  const redis = await startRedis(t)
  const locks = managerFor(t, redis.url, { ttl: 600_000 })
  const take = (owner) => locks.acquire('a', { owner, permits: 3 })
  const [ada, bob, cy] = [await take('ada'), await take('bob'), await take('cy')]
  const isRevoked = once(bob.signal, 'abort')
  const waiting = take('di')
  await queued(redis, 1)
  const release = () => cli(t, ['release', '--url', redis.url, `--token=${bob.fencingToken}`, 'a'])

  const { code, stdout } = await release()

  assert.deepEqual([code, stdout], [0, 'released 1 of 3 shares of a, held by bob\n'])
  await isRevoked
  const di = await waiting
  assert.equal((await release()).code, 1)
  for (const lock of [ada, cy, di]) assert.equal(await lock.release(), true)
})

test('--token spares a holder that acquires the lock while the command runs', async (t) => {
  const redis = await startRedis(t)
  const locks = managerFor(t, redis.url)
  const first = await locks.acquire('a', { mode: 'shared' })
  const proxy = await startProxy(t, redis)
  let [listings, next] = [0, undefined]
  proxy.on('request', (bytes) => {
    // The second listing finds the id to release.
    if (!bytes.includes('\r\nlist\r\n') || ++listings !== 2) return
    next = proxy.delay.reply = once(proxy, 'reply')
      .then(() => first.release())
      .then(() => locks.acquire('a', { mode: 'shared' }))
  })

  const args = ['release', '--url', proxy.url, `--token=${first.fencingToken}`, 'a']
  const { code } = await cli(t, args)

  assert.equal(code, 1)
  assert.equal(await (await next).release(), true)
})

test('a user without SUBSCRIBE permission can revoke all holders', async (t) => {
  const redis = await startRedis(t)
  await redis.command('ACL', 'SETUSER', 'default', '-subscribe')
  const locks = distLock(redis.url)
  for (const owner of ['a', 'b']) await locks.acquire('shop', { owner, mode: 'shared' })

  const { stdout } = await cliInProcess(['release', '--url', redis.url, 'shop'])

  assert.equal(stdout, 'released shop, held by a, b\n')
  assert.deepEqual(await redis.lockKeys(), [])
})

test('in polling mode, an unreadable lock is reported as not found rather than as free', async (t) => {
  const servers = await Promise.all([startRedis(t), startRedis(t)])
  for (const server of servers) await server.command('SET', 'lock:a', 'text')
  const runCli = (command) =>
    cliInProcess([command, '--url', servers.map(({ url }) => url).join(' '), 'a'])

  assert.match((await runCli('show')).stdout, /^No holder was found\.$/m)
  assert.equal((await runCli('release')).stdout, 'found no holder of a\n')
})

test('a lock without an owner is released without naming one', async (t) => {
  const redis = await startRedis(t)
  await redis.command('SET', 'lock:a', 'text')

  const { stdout } = await cliInProcess(['release', '--url', redis.url, 'a'])

  assert.equal(stdout, 'released a\n')
})

test('with Redlock, release also reaches a node that is slower than the quorum', async (t) => {
  const [first, second, far] = await Promise.all([startRedis(t), startRedis(t), startRedis(t)])
  for (const server of [first, second, far]) await server.command('HSET', 'lock:a', 'id', 'x')
  const proxy = await startProxy(t, far)

  const releasing = cli(t, ['release', '--url', `${first.url} ${second.url} ${proxy.url}`, 'a'])
  proxy.delay.reply = releasing.waitForOutput('released a')

  assert.equal((await releasing).code, 0)
  await eventually(async () => (await far.command('EXISTS', 'lock:a')) === 0, 'the key is deleted')
})

test('with Redlock, run rolls back on a slow node if the lock is busy', async (t) => {
  const [first, second, far] = await Promise.all([startRedis(t), startRedis(t), startRedis(t)])
  for (const server of [first, second]) await server.command('HSET', 'lock:a', 'id', 'x')
  const proxy = await startProxy(t, far)
  proxy.delay.reply = 40
  const url = `${first.url} ${second.url} ${proxy.url}`

  const { code } = await cli(t, ['run', '--url', url, '--wait', '0.9s', 'a', '--', 'true'])

  assert.equal(code, 75)
  await eventually(async () => (await far.command('EXISTS', 'lock:a')) === 0, 'it is rolled back')
})

test('an unreadable token is not reported as a mismatch', async (t) => {
  const redis = await startRedis(t)
  await redis.command('HSET', 'lock:old', 'id', 'x')

  const { code, stdout } = await cliInProcess([
    'release',
    '--url',
    redis.url,
    '--token',
    '1',
    'old',
  ])

  assert.equal(code, 1)
  assert.match(stdout, /no readable fencing token/)
})
