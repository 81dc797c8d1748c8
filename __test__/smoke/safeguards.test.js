'use strict'

// One short test for each safeguard whose other tests are in the slow suite.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const Redis = require('ioredis-5')
const distLock = require('../..')
const { certificates } = require('../support/certificates.js')
const { LOOP, STUBBORN, cli } = require('../support/cli.js')
const { startGateway } = require('../support/gateway.js')
const { managerFor } = require('../support/manager.js')
const { assertLost, eventually } = require('../support/outcome.js')
const { queued } = require('../support/queue.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const redis = sharedRedis()

async function run(t, name, ...options) {
  const args = ['run', '--json', '--url', redis.url, ...options, name, '--', 'sh', '-c', STUBBORN]
  const running = cli(t, args)
  await Promise.all([running.waitForOutput('runs'), running.waitForOutput('"started"')])
  return { running }
}

describe('dist-lock run', { concurrency: true }, () => {
  test('stops its command and exits with 79 if the lock is lost', async (t) => {
    const { running } = await run(t, 'lost', '--kill-after', '1s')

    await managerFor(t, redis.url).forceRelease('lost')

    const { code, stdout } = await running
    assert.deepEqual([code, stdout], [79, 'runs\ngot TERM\n'])
  })

  test('stops its command if the lock is lost right after the first check of its signal', async (t) => {
    const env = { NODE_OPTIONS: `--require "${require.resolve('../support/pause-until-lost.js')}"` }
    const args = ['run', '--url', redis.url, 'early', '--', 'sh', '-c', `${LOOP}; echo survived`]
    const running = cli(t, args, env)
    await running.waitForOutput('paused')

    await managerFor(t, redis.url).forceRelease('early')

    const { code, stdout, stderr } = await running
    assert.deepEqual([code, stdout], [79, ''], stderr)
  })

  test('has its command killed before the lock expires, if it is killed itself', async (t) => {
    const { running } = await run(t, 'killed', '--ttl', '6s', '--kill-after', '1h')

    running.child.kill('SIGKILL')

    // The output closes when the command has exited.
    await running
    assert.equal(await redis.command('EXISTS', 'lock:killed'), 1)
  })
})

test('a trusted certificate for another host name is rejected', async (t) => {
  const { host, tlsPort } = await startRedis(t, { tls: true })
  const tls = { ca: certificates().ca.cert, servername: 'elsewhere.test' }

  await assert.rejects(managerFor(t, { host, port: tlsPort, tls }).acquire('a'), {
    code: 'ERR_LOCK_UNREACHABLE',
    message: /certificate.*elsewhere\.test/,
  })
})

test("a client's password for another server is not sent to the former one", async (t) => {
  const server = await startRedis(t, { users: { app: 'on >token-1 ~* &* +@all' } })
  const { host, port } = server
  const client = new Redis({ host, port, username: 'app', password: 'token-1', lazyConnect: true })
  await managerFor(t, server.url).acquire('a')
  const refused = assert.rejects(managerFor(t, client).acquire('a', { timeout: 10_000 }), {
    redisCode: 'WRONGPASS',
  })
  await queued(server, 1)

  // The former server would accept the new password.
  Object.assign(client.options, { host: 'localhost', password: 'token-2' })
  await server.command('ACL', 'SETUSER', 'app', 'resetpass', '>token-2')
  await server.command('CLIENT', 'KILL', 'USER', 'app')

  await refused
})

test('a call outlasts a login outage', async (t) => {
  const refusals = Array(3).fill('ERR IAM Authentication service is not available.')
  const { port } = await startGateway(t, redis, ([command]) =>
    command === 'AUTH' ? (refusals.pop() ?? ['PING']) : undefined,
  )
  const locks = managerFor(t, { host: '127.0.0.1', port, password: 'token-1' })

  assert.equal((await locks.acquire('login')).state, 'held')
  assert.deepEqual(refusals, [])
})

for (const lost of ['a', 'b']) {
  test(`a multi-lock that lost '${lost}' reports that in its signal, results and state`, async (t) => {
    const locks = managerFor(t, redis.url, { keyPrefix: `lost ${lost}:`, ttl: 60_000 })
    const both = await locks.acquire(['a', 'b'])
    await locks.forceRelease(lost)

    assertLost(both.signal.reason, lost)
    assert.equal(await both.extend(60_000), false)
    assert.equal(await both.release(), false)
    assert.equal(both.state, 'lost')
  })
}

test('close({ release: true }) aborts all requests before it sends the first release', async (t) => {
  const locks = distLock(redis.url)
  const hold = (_, at) =>
    new Promise((held) => {
      locks.request(`${at}`, ({ signal }) => new Promise(() => held(signal))).catch(() => {})
    })
  const signals = await Promise.all(Array.from({ length: 3 }, hold))
  const begun = t.mock.method(require('../../lib/binding/engine.js'), 'begin')
  const before = []
  for (const signal of signals) signal.onabort = () => before.push(begun.mock.callCount())

  await locks.close({ release: true })

  assert.deepEqual(before, [0, 0, 0])
})

test('close({ release: true }) keeps a lock whose lease has ended, and which another process has extended', async () => {
  const locks = distLock(redis.url)
  const lock = await locks.acquire('extended', { ttl: 1000 })
  assert.equal(await redis.command('PEXPIRE', 'lock:extended', 60_000), 1)
  // Reading the lock's own state would remove it from those that `close` considers.
  await eventually(() => locks.stats().lost === 1, 'the lease ends')

  await locks.close({ release: true })

  assert.equal(await redis.command('HGET', 'lock:extended', 'id'), lock.id)
})
