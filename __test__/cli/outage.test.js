'use strict'

// The command line reports an outage that it waits for, and nothing that only resembles one.
// The tests run concurrently, because most of them have to outlast the default --connect-timeout.

const assert = require('node:assert/strict')
const { on } = require('node:events')
const { describe, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const { cli, cliOnTerminal, hasTerminals } = require('../support/cli.js')
const { startCluster } = require('../support/cluster.js')
const { eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { startRedis } = require('../support/redis.js')

const LONG = ['--connect-timeout', '1h']

const eventsOf = ({ stderr }) => stderr.match(/.+/g).map((line) => JSON.parse(line).event)

/** Starts a server on which the lock `held` is busy, and a proxy for it. */
async function start(t) {
  const server = await startRedis(t)
  await server.command('HSET', 'lock:held', 'id', 'x', 'owner', 'ada')
  const proxy = await startProxy(t, server)
  return { server, proxy, options: ['--url', proxy.url, ...LONG] }
}

describe('an outage', { concurrency: true }, () => {
  for (const command of ['run a -- true', 'ls', 'show held', 'release held', 'doctor']) {
    test(`${command} says once that it cannot connect, and then continues`, async (t) => {
      const { proxy, options } = await start(t)
      proxy.mode = 'hang up'
      const began = performance.now()
      const running = cli(t, [...options, ...command.split(' ')])

      await running.waitForOutput('waiting')
      assert.ok(performance.now() - began >= 10_000)
      proxy.mode = 'pass'

      const { code, stderr } = await running
      assert.equal(code, 0)
      assert.match(stderr, new RegExp(`^dist-lock: .*waiting for Redis at ${proxy.url}.*\n$`))
    })
  }

  test('with the default --connect-timeout, the error is the only message', async (t) => {
    const { proxy } = await start(t)
    proxy.mode = 'hang up'

    const result = await cli(t, ['run', '--json', '--url', proxy.url, 'a', '--', 'true'])

    assert.deepEqual([result.code, eventsOf(result)], [69, ['error']])
  })

  test('run reports one that begins while it is queued', async (t) => {
    const { proxy, options } = await start(t)
    const running = cli(t, ['run', '--json', ...options, 'held', '--', 'true'])
    await running.waitForOutput('"waiting"')

    proxy.mode = 'blackhole'
    await running.waitForOutput('"unavailable"')
    running.child.kill('SIGTERM')

    assert.deepEqual(eventsOf(await running), ['waiting', 'unavailable'])
  })

  test('watch reports one before its first scan', async (t) => {
    const { proxy, options } = await start(t)
    proxy.mode = 'hang up'
    const watch = ['watch', '--count', '1', ...options]
    const log = cli(t, [...watch, '--json'])
    const screens = hasTerminals ? [cliOnTerminal(t, watch, { TERM: 'xterm' })] : []

    await Promise.all([log, ...screens].map((running) => running.waitForOutput('stale')))
    proxy.mode = 'pass'

    assert.deepEqual(eventsOf(await log), ['stale', 'resumed'])
    for (const screen of screens) assert.match((await screen).stdout, /since \d[^]*ada/)
  })

  /** Calls `fail` once watch has printed its first scan, and returns its events. */
  async function watchUntilStale(t, urls, fail) {
    await distLock(urls.length > 1 ? urls : urls[0]).acquire('a', { ttl: 60_000 })
    const running = cli(t, ['watch', '--json', '--url', urls.join(' '), ...LONG])
    await running.waitForOutput('"held"')
    await fail()
    await running.waitForOutput('"stale"')
    running.child.kill('SIGINT')
    return eventsOf(await running)
  }

  test('watch reports that of one Cluster primary', async (t) => {
    const [{ host, port }, , last] = (await startCluster(t, { nodeTimeout: 120_000 })).primaries

    assert.deepEqual(
      await watchUntilStale(t, [`redis+cluster://${host}:${port}`], () => last.stop()),
      ['stale'],
    )
  })

  test('watch reports that of a Redlock majority', async (t) => {
    const servers = await Promise.all([startRedis(t), startRedis(t), startRedis(t)])
    const urls = servers.map(({ url }) => url)
    const fail = () => Promise.all(servers.slice(1).map((server) => server.stop()))

    assert.deepEqual(await watchUntilStale(t, urls, fail), ['stale'])
  })

  test('watch reports a Cluster that is down, although it replies to SCAN', async (t) => {
    const { primaries } = await startCluster(t)
    const url = `redis+cluster://127.0.0.1:${primaries[0].port}`
    const fail = () => Promise.all(primaries.map((node) => node.command('CLUSTER', 'DELSLOTS', 7)))

    assert.deepEqual(await watchUntilStale(t, [url], fail), ['stale'])
  })
})

describe('no outage', { concurrency: true }, () => {
  /** Makes a scan last at least this many seconds, although every request gets its reply. */
  async function slowDownScans({ server, proxy }, seconds) {
    await server.command('EVAL', `for i = 1, ${seconds * 5000} do redis.call('SET', i, 1) end`, 0)
    proxy.delay.reply = 200
  }

  test('a first scan that outlasts the default --connect-timeout', async (t) => {
    const setup = await start(t)
    await slowDownScans(setup, 11)

    const { code, stderr } = await cli(t, ['watch', '--count', '1', ...setup.options])

    assert.deepEqual([code, stderr], [0, ''])
  })

  test('a scan that takes seconds longer than the one before', async (t) => {
    const setup = await start(t)
    const running = cli(t, ['watch', '--count', '3', ...setup.options])
    await running.waitForOutput('held')

    await slowDownScans(setup, 3)

    const { code, stderr } = await running
    assert.deepEqual([code, stderr], [0, ''])
  })

  test('a long wait in the queue', async (t) => {
    const { options } = await start(t)

    const result = await cli(t, [
      'run',
      '--json',
      '--wait',
      '11s',
      ...options,
      'held',
      '--',
      'true',
    ])

    assert.deepEqual(eventsOf(result), ['waiting', 'taken'])
  })

  test('a migration of four seconds, in which run cannot acquire a free lock', async (t) => {
    const cluster = await startCluster(t)
    const from = await cluster.ownerOf('lock:a')
    const to = cluster.primaries.find((node) => node !== from)
    const move = await cluster.beginMove('lock:a', to)
    const running = cli(t, [
      'run',
      '--url',
      `redis+cluster://127.0.0.1:${to.port}`,
      'a',
      '--',
      'true',
    ])

    await eventually(
      async () => /TRYAGAIN/.test(await to.command('INFO', 'errorstats')),
      'a refusal',
      30_000,
    )
    await sleep(4000)
    await move.end()

    const { code, stderr } = await running
    assert.deepEqual([code, stderr], [0, ''])
  })

  for (const [name, wait, expected] of [
    ['held', '0', 75],
    ['free', 'forever', 0],
  ]) {
    test(`a stall of four seconds while run acquires a ${name} lock`, async (t) => {
      const { proxy, options } = await start(t)
      const args = ['--owner', 'grace', '--wait', wait, name, '--', 'true']
      const running = cli(t, ['run', ...options, ...args])

      for await (const [bytes] of on(proxy, 'request')) if (bytes.includes('grace')) break
      proxy.delay.reply = sleep(4000)

      const { code, stderr } = await running
      assert.deepEqual([code, stderr], [expected, ''])
    })
  }
})
