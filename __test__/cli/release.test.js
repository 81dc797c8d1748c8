'use strict'

// `dist-lock release` where many hold the lock, or nobody is named; `cli/ls.test.js` has the rest.
//
// Known limits, too rare for docs/limitations.md:
// - With Redlock, `release` succeeds on a majority and waits one more second for the others. A slower server
//   keeps the key until it expires, and this is not reported.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../..')
const { cli, cliInProcess } = require('../support/cli.js')
const { eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { startRedis } = require('../support/redis.js')

test('of many who held a lock, some are named, and with --json all', async () => {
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
  assert.equal(released.stdout, 'released shop, which a, b, c, d, e and 2 more held\n')
})

test('a user who may not subscribe frees all holders, too', async (t) => {
  const redis = await startRedis(t)
  await redis.command('ACL', 'SETUSER', 'default', '-subscribe')
  const locks = distLock(redis.url)
  for (const owner of ['a', 'b']) await locks.acquire('shop', { owner, mode: 'shared' })

  const { stdout } = await cliInProcess(['release', '--url', redis.url, 'shop'])

  assert.equal(stdout, 'released shop, which a, b held\n')
  assert.deepEqual(await redis.lockKeys(), [])
})

test('without a queue, it is not said that nobody holds a lock that cannot be seen', async (t) => {
  const servers = await Promise.all([startRedis(t), startRedis(t)])
  for (const server of servers) await server.command('SET', 'lock:a', 'text')
  const ask = (command) =>
    cliInProcess([command, '--url', servers.map(({ url }) => url).join(' '), 'a'])

  assert.match((await ask('show')).stdout, /^No holder was found\.$/m)
  assert.equal((await ask('release')).stdout, 'found no holder of a\n')
})

test('a lock that has no owner is released without naming one', async (t) => {
  const redis = await startRedis(t)
  await redis.command('SET', 'lock:a', 'text')

  const { stdout } = await cliInProcess(['release', '--url', redis.url, 'a'])

  assert.equal(stdout, 'released a\n')
})

test('of independent servers, one that is slower than the majority is told, too', async (t) => {
  const [first, second, far] = await Promise.all([startRedis(t), startRedis(t), startRedis(t)])
  for (const server of [first, second, far]) await server.command('HSET', 'lock:a', 'id', 'x')
  const proxy = await startProxy(t, far)

  const releasing = cli(t, ['release', '--url', `${first.url} ${second.url} ${proxy.url}`, 'a'])
  proxy.delay.reply = releasing.waitForOutput('released a')

  assert.equal((await releasing).code, 0)
  await eventually(async () => (await far.command('EXISTS', 'lock:a')) === 0, 'it is told')
})

test('a run that finds a lock taken leaves no vote at a server that is slower than the majority', async (t) => {
  const [first, second, far] = await Promise.all([startRedis(t), startRedis(t), startRedis(t)])
  for (const server of [first, second]) await server.command('HSET', 'lock:a', 'id', 'x')
  const proxy = await startProxy(t, far)
  proxy.delay.reply = 40
  const url = `${first.url} ${second.url} ${proxy.url}`

  const { code } = await cli(t, ['run', '--url', url, '--wait', '0.9s', 'a', '--', 'true'])

  assert.equal(code, 75)
  await eventually(async () => (await far.command('EXISTS', 'lock:a')) === 0, 'it is undone')
})

test('a token that cannot be seen is not said to be another', async (t) => {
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

  assert.deepEqual([code, stdout], [1, 'held, but no token can be seen\n'])
})
