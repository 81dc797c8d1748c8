'use strict'

// Argument parsing of `dist-lock`.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../..')
const { duration } = require('../../lib/cli/duration.js')
const { cliInProcess } = require('../support/cli.js')

const URL = ['--url', 'memory:cli-arguments']
const locks = distLock('memory:cli-arguments')

const NAMES = ['-x', '-', '--json', '-1', 'plain']

for (const name of NAMES) {
  test(`a lock can be named ${name}`, async () => {
    const run = await cliInProcess(['run', ...URL, '--', name, '--', 'sh', '-c', 'exit 3'])
    assert.deepEqual(run, { code: 3, stdout: '', stderr: '' })

    await locks.acquire(name, 'ada')
    const busy = await cliInProcess(['run', '--wait', '0', ...URL, '--', name, '--', 'true'])
    const [shown, listed] = [
      await cliInProcess(['show', '--json', ...URL, '--', name]),
      await cliInProcess(['ls', '--json', ...URL, '--', name]),
    ]
    const released = await cliInProcess(['release', ...URL, '--', name])

    assert.equal(busy.code, 75)
    assert.equal(JSON.parse(shown.stdout).held[0].owner, 'ada')
    assert.equal(JSON.parse(listed.stdout).held[0].name, name)
    assert.equal(released.stdout, `released ${name}, held by ada\n`)
  })
}

test('a name that starts with a dash needs no second --', async () => {
  const command = [
    'sh',
    '-c',
    'test "$DIST_LOCK_RESOURCE $*" = "-x -- a" || exit 3',
    'sh',
    '--',
    'a',
  ]

  const { code, stderr } = await cliInProcess(['run', ...URL, '--', '-x', ...command])

  assert.deepEqual([code, stderr], [0, ''])
})

test('arguments after the child command are passed through', async () => {
  const script = 'test "$*" = "-- --wait --" || exit 3'

  for (const name of [['a'], ['--', 'a']]) {
    const command = ['sh', '-c', script, 'sh', '--', '--wait', '--']
    const { code, stderr } = await cliInProcess(['run', ...URL, ...name, '--', ...command])
    assert.deepEqual([code, stderr], [0, ''])
  }
})

test('options are accepted before, between and after positional arguments', async () => {
  await locks.acquire('a', 'ada')

  for (const args of [
    [...URL, '--json', 'show', 'a'],
    ['--json', 'show', 'a', ...URL],
    ['show', '--url=memory:cli-arguments', 'a', '--json'],
  ]) {
    const { code, stdout } = await cliInProcess(args)
    assert.deepEqual([code, JSON.parse(stdout).held[0].owner], [0, 'ada'])
  }
  const run = await cliInProcess(['--wait', '0', ...URL, 'run', 'a', '--', 'true'])
  assert.equal(run.code, 75)
  const help = await cliInProcess([...URL, '--help'])
  assert.deepEqual(help, await cliInProcess(['help']))
})

test('the last value of a repeated option wins', async () => {
  const { code, stderr } = await cliInProcess([
    'run',
    '--ttl',
    '1',
    '--ttl=5s',
    ...URL,
    'b',
    '--',
    'true',
  ])

  assert.deepEqual([code, stderr], [0, ''])
})

const MISSING_DASHES = /^Expected -- before the command: dist-lock run RESOURCE -- COMMAND…$/

for (const [args, expected] of [
  [['--url', 'ls'], /run, ls, show, watch, release, doctor$/],
  [['redis://:hunter2@a', 'ls'], /^Expected a command; [^:]* --url$/],
  [['--nope', 'ls'], /^unknown option `--nope` for ls; /],
  [['ls', '--wait', '0'], /^unknown option `--wait` for ls; .* dist-lock ls -- -NAME$/],
  [['run', '-name', '--', 'true'], /^unknown option `-n` for run; .* run -- -NAME -- COMMAND…$/],
  [['run', 'a', 'tar', '-czf', 'a.tgz'], MISSING_DASHES],
  [['run', 'a', 'true'], MISSING_DASHES],
  [['run', 'a', 'curl', '--url'], MISSING_DASHES],
  [['run', 'a', 'git', 'log', '-p', '--', 'file'], MISSING_DASHES],
  [['run', '--wiat', '5s', 'a', '--', 'true'], 'unknown option `--wiat` for run'],
  [['run', 'a', '--wiat', '5s', '--', 'true'], 'unknown option `--wiat` for run'],
  [['run', '--wiat', '5s', 'a'], 'unknown option `--wiat` for run'],
  [['run', '-n', 'a', 'tar'], 'unknown option `-n` for run'],
  [['run', '-x', '--', '-a', '--', 'true'], 'unknown option `-x` for run'],
  [['show', 'a', '-x'], 'unknown option `-x` for show'],
  [['doctor', '-x'], 'unknown option `-x` for doctor'],
  [['ls', '--json=yes'], '--json takes no value'],
  [['ls', '--url'], /^Expected a value after --url; /],
  [['ls', '--url', '--prefix', 'a'], /^Expected a value after --url; /],
  [['run', '--owner', '--', 'true'], /^Expected a value after --owner; /],
  [['ls', '--url='], /--url .* empty/],
  [['run', '--', 'true'], /^Expected the name of a resource: /],
  [['run', '', '--', 'git', 'checkout', '--', 'a'], /^Expected the name of a resource: /],
  [['run', 'a', 'b', '--', 'true'], 'Expected one resource before --; got a and b'],
  [['run', '--', 'a', 'b', '--', 'true'], /^Expected the name of a resource: /],
  [['run', '--', '--', 'true'], /^Expected the name of a resource: /],
  [['run', '--', '-x'], /^Expected a command after --: /],
  [['run', 'redis://a', 'b', '--', 'true'], /; got .* and b; .*--url/],
]) {
  test(`${args.join(' ')} is a usage error with an explanation`, async () => {
    const { code, stdout, stderr } = await cliInProcess(args)

    assert.deepEqual([code, stdout], [64, ''])
    const [message, advice] = stderr.split('\n')
    const actual = message.replace(/^dist-lock: /, '')
    if (typeof expected === 'string') assert.equal(actual, expected)
    else assert.match(actual, expected)
    assert.match(advice, /dist-lock help( \w+)?$/)
  })
}

test('a duration is a number with a unit, or a sum of several', () => {
  const written = {
    '500ms': 500,
    '.5s': 500,
    '1.5m': 90_000,
    '2h': 7_200_000,
    '1h30m': 5_400_000,
    '4 m 10 s': 250_000,
    '1d\n': 86_400_000,
    '0.0': 0,
    forever: Infinity,
  }
  for (const [text, expected] of Object.entries(written)) {
    assert.equal(duration('wait', text, { forever: true }), expected, text)
  }
})

test('a duration without a unit is rejected as ambiguous', () => {
  assert.throws(() => duration('wait', '30'), {
    message:
      "Expected --wait to be a duration such as 500ms, 30s, 5m; got '30', which needs a unit, such as s for seconds",
  })
  for (const text of ['', 's', '5x', '5s5', '-5s', '5S', 'NaN', 'forever', '1m-1s']) {
    assert.throws(() => duration('wait', text), /^UsageError|^Error: Expected --wait to be/, text)
  }
})

const NUMBERS = [
  ['run', '--conflict-exit-code', '0 to 255'],
  ['run', '--permits', '1 to 999999'],
  ['watch', '--count', '1 or more'],
  ['doctor', '--samples', '1 to 100000'],
  ['release', '--token', '0 or more'],
]

test('an invalid number is reported with the allowed range and the value', async () => {
  const positionals = { run: ['a', '--', 'true'], release: ['a'] }
  for (const [command, option, range] of NUMBERS) {
    // An unset shell variable expands to an empty string.
    for (const given of ['5x', '']) {
      const args = [command, ...URL, option, given, ...(positionals[command] ?? [])]

      const { code, stderr } = await cliInProcess(args)

      assert.equal(code, 64)
      const expected = `Expected ${option} to be a number .*${range}; got '${given}'\n`
      assert.match(stderr, new RegExp(expected))
    }
  }
})

test('help help lists the commands', async () => {
  const [about, all] = [await cliInProcess(['help', 'help']), await cliInProcess(['help'])]

  assert.deepEqual([about.code, about.stdout], [0, all.stdout])
})

test('the -h of a child command does not print help if -- was forgotten', async () => {
  const { code, stderr } = await cliInProcess(['run', ...URL, 'job', 'df', '-h'])

  assert.equal(code, 64)
  assert.match(stderr, /Expected -- before the command/)
})
