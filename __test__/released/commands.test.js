'use strict'

const assert = require('node:assert/strict')
const path = require('node:path')
const { test } = require('node:test')
const { cli } = require('../support/cli.js')
const { startRedis } = require('../support/redis.js')
const { asBefore } = require('./as-before.js')
const { startProcess } = require('./process.js')
const { PAIRS, RELEASES, TODAY } = require('./versions.js')

const PRINT = ['sh', '-c', 'echo "$DIST_LOCK_RESOURCE $DIST_LOCK_KEY $DIST_LOCK_OWNER"']

/** Command lines that cover every command, option and exit code of 8f13efd. */
const COMMANDS = [
  [[], 64],
  [['--help'], 0],
  [['help', 'run'], 0],
  [['nonsense'], 64],

  [['run', 'free', '--', 'true'], 0],
  [['run', 'free', '--', 'sh', '-c', 'exit 7'], 7],
  [['run', 'free', '--', 'sh', '-c', 'kill -9 $$'], 137],
  [['run', 'free', '--', 'no-such-command'], 127],
  [['run', 'free', '--', '/'], 126],
  [['run'], 64],
  [['run', '--wait', 'soon', 'free', '--', 'true'], 64],
  [['run', '--wait', '0', 'held', '--', 'true'], 75],
  [['run', '--wait', '1s', 'held', '--', 'true'], 75],
  [['run', '--wait', '0', '--conflict-exit-code', '9', 'held', '--', 'true'], 9],
  [
    [
      'run',
      '--wait',
      '5s',
      '--ttl',
      '10s',
      '--min-hold',
      '10m',
      '--owner',
      'me',
      'kept',
      '--',
      'true',
    ],
    0,
  ],
  [['run', '--shared', '--owner', 'me', '--verbose', 'free', '--', ...PRINT], 0],
  [['run', '--permits', '2', '--min-replicas', '0', '--json', 'free', '--', 'true'], 0],
  [['run', '--max-hold', '100ms', '--kill-after', '5s', 'free', '--', 'sleep', '60'], 79],

  [['ls'], 0],
  [['ls', 'no*'], 0],
  [['ls', '--json', 'h*'], 0],
  [['show', 'held'], 0],
  [['show', '--json', 'held'], 0],
  [['show', 'free'], 1],
  [['watch', '--count', '1', '--interval', '10ms', '--json'], 0],
  [['watch', '--count', '1.5', '--interval', '10ms', '--json'], 0],
  [['doctor', '--samples', '2', '--json'], 0],
  [['ls', '--prefix', 'other:', '--json'], 0],
  [['ls', '--url', 'unix:///no/such/socket', '--connect-timeout', '50ms'], 69],

  [['release', 'free'], 1],
  [['release', '--token', '1', 'held'], 1],
  [['release', '--json', 'held'], 0],
]

const VOLATILE_KEYS = /^(at|clientId|url|findings)$/

for (const release of RELEASES) {
  test(`every command line behaves as in ${release.name}`, async (t) => {
    const [then, now] = await Promise.all(
      [release, TODAY].map(async (version) => {
        const redis = await startRedis(t)
        const holder = startProcess(t, TODAY, redis.url)
        await holder.take('held', 'the holder', { ttl: 600000 })
        const outcomes = []
        for (const [args] of COMMANDS) outcomes.push(await runCli(t, version, redis, args))
        return outcomes
      }),
    )

    for (const [index, [args, code]] of COMMANDS.entries()) {
      const line = `dist-lock ${args.join(' ')}`
      assert.equal(then[index].code, code, `${line}: ${then[index].stderr}`)
      assert.equal(now[index].code, code, `${line}: ${now[index].stderr}`)
      const [before, today] = [then, now].map((outcomes) => output(args, outcomes[index]))
      assert.deepEqual(asBefore(today, before), before, line)
    }
  })
}

for (const [version, other] of PAIRS) {
  test(`the CLI of ${version.name} shows the holders and waiters of ${other.name}`, async (t) => {
    const redis = await startRedis(t)
    const processes = [1, 2].map(() => startProcess(t, other, redis.url))
    const token = await processes[0].take('a', 'the holder')
    const waiting = processes[1].take('a', 'the waiter')
    await processes[0].sees('a', 'the waiter')

    const shown = await runCli(t, version, redis, ['show', '--json', 'a'])
    const { held, pending } = JSON.parse(shown.stdout)
    assert.deepEqual(
      held.map(({ owner, fencingToken }) => [owner, fencingToken]),
      [['the holder', token]],
    )
    assert.deepEqual(
      pending.map(({ owner, position }) => [owner, position]),
      [['the waiter', 1]],
    )
    const released = await runCli(t, version, redis, ['release', 'a'])
    assert.equal(released.code, 0)
    assert.ok((await waiting) > token)
  })
}

for (const release of RELEASES) {
  test(`release --token revokes one permit of ${release.name}, and admits its waiter`, async (t) => {
    const redis = await startRedis(t)
    const old = startProcess(t, release, redis.url)
    const options = { permits: 2, ttl: 600000 }
    const token = await old.take('a', 'stuck', options)
    await old.take('a', 'healthy', options)
    const revoked = old.run(({ kept, require }) =>
      require('node:events').once(kept.stuck.signal, 'abort').then(Boolean),
    )
    const waiting = old.take('a', 'next', options)
    await old.sees('a', 'next')

    const { code } = await runCli(t, TODAY, redis, ['release', `--token=${token}`, 'a'])

    assert.deepEqual([code, await revoked], [0, true])
    assert.ok((await waiting) > token)
    assert.equal(await old.release('healthy'), true)
  })
}

function runCli(t, version, redis, args) {
  const program = path.join(version.folder, 'bin/dist-lock.js')
  return cli(t, args, { DIST_LOCK_URL: redis.url }, program)
}

/** Returns the machine-readable part of a command's output. */
function output(args, { stdout }) {
  if (!args.includes('--json')) return args[0] === 'run' ? stdout : ''
  const lines = args[0] === 'watch' ? stdout.trim().split('\n') : [stdout]
  return lines.filter(Boolean).map((line) => outline(JSON.parse(line)))
}

/** Replaces numbers, volatile values and human-readable text by their type. */
function outline(value, name) {
  if (typeof value === 'number' || VOLATILE_KEYS.test(name)) return typeof value
  if (Array.isArray(value)) return value.map((item) => outline(item))
  if (typeof value !== 'object' || value === null) return value
  const all = Object.entries(value).map(([name, value]) => [name, outline(value, name)])
  return Object.fromEntries(all)
}
