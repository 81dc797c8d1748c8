'use strict'

// How `dist-lock` reads its arguments.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../..')
const { duration } = require('../../lib/cli/duration.js')
const { cliInProcess } = require('../support/cli.js')

const URL = ['--url', 'memory:cli-arguments']
const locks = distLock('memory:cli-arguments')

const NAMES = ['-x', '-', '--json', '-1', 'plain']

for (const name of NAMES) {
  test(`a lock may have the name ${name}`, async () => {
    const run = await cliInProcess(['run', ...URL, '--', name, '--', 'sh', '-c', 'exit 3'])
    assert.deepEqual(run, { code: 3, stdout: '', stderr: '' })

    await locks.acquire(name, 'ada')
    const taken = await cliInProcess(['run', '--wait', '0', ...URL, '--', name, '--', 'true'])
    const [shown, listed] = [
      await cliInProcess(['show', '--json', ...URL, '--', name]),
      await cliInProcess(['ls', '--json', ...URL, '--', name]),
    ]
    const released = await cliInProcess(['release', ...URL, '--', name])

    assert.equal(taken.code, 75)
    assert.equal(JSON.parse(shown.stdout).held[0].owner, 'ada')
    assert.equal(JSON.parse(listed.stdout).held[0].name, name)
    assert.equal(released.stdout, `released ${name}, which ada held\n`)
  })
}

test('a name that begins with a dash may stand behind -- without another one', async () => {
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

test('behind the command nothing is an argument of ours', async () => {
  const script = 'test "$*" = "-- --wait --" || exit 3'

  for (const name of [['a'], ['--', 'a']]) {
    const command = ['sh', '-c', script, 'sh', '--', '--wait', '--']
    const { code, stderr } = await cliInProcess(['run', ...URL, ...name, '--', ...command])
    assert.deepEqual([code, stderr], [0, ''])
  }
})

test('options may stand before the command, between names and behind them', async () => {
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

test('of an option that is given twice, the last one counts', async () => {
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

for (const [args, expected] of [
  [['--url', 'ls'], 'Expected a command: run, ls, show, watch, release, doctor'],
  [['redis://:hunter2@a', 'ls'], 'Expected a command; a URL goes behind --url'],
  [['--nope', 'ls'], /^there is no option `--nope` of ls; /],
  [['ls', '--wait', '0'], /^there is no option `--wait` of ls; .* dist-lock ls -- -NAME$/],
  [['run', '-name', '--', 'true'], /^there is no option `-n` of run; .* run -- -NAME -- COMMAND…$/],
  [['ls', '--json=yes'], '--json takes no value'],
  [['ls', '--url'], /^Expected a value behind --url; /],
  [['ls', '--url', '--prefix', 'a'], /^Expected a value behind --url; /],
  [['run', '--owner', '--', 'true'], /^Expected a value behind --owner; /],
  [['ls', '--url='], 'Expected --url to be a URL; got an empty text'],
  [['run', '--', 'true'], /^Expected the name of a resource: /],
  [['run', '', '--', 'git', 'checkout', '--', 'a'], /^Expected the name of a resource: /],
  [['run', 'a', 'b', '--', 'true'], 'Expected one resource before --; got a and b'],
  [['run', '--', 'a', 'b', '--', 'true'], /^Expected the name of a resource: /],
  [['run', '--', '--', 'true'], /^Expected the name of a resource: /],
  [['run', '--', '-x'], /^Expected a command behind --: /],
  [['run', 'redis://a', 'b', '--', 'true'], /; got .* and b; a URL goes /],
]) {
  test(`${args.join(' ')} is a mistake that is explained`, async () => {
    const { code, stdout, stderr } = await cliInProcess(args)

    assert.deepEqual([code, stdout], [64, ''])
    const [message, advice] = stderr.split('\n')
    const said = message.replace(/^dist-lock: /, '')
    if (typeof expected === 'string') assert.equal(said, expected)
    else assert.match(said, expected)
    assert.match(advice, /^dist-lock help( \w+)? explains it\.$/)
  })
}

test('a duration is a number with its unit, or the sum of several', () => {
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

test('a duration without a unit is refused: it could be seconds or milliseconds', () => {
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

test('an option that takes a number says which, and what it got', async () => {
  const behind = { run: ['a', '--', 'true'], release: ['a'] }
  for (const [command, option, meant] of NUMBERS) {
    // A shell writes nothing for a variable that is not set.
    for (const given of ['5x', '']) {
      const args = [command, ...URL, option, given, ...(behind[command] ?? [])]

      const { code, stderr } = await cliInProcess(args)

      assert.equal(code, 64)
      const expected = `Expected ${option} to be a number .*${meant}; got '${given}'\n`
      assert.match(stderr, new RegExp(expected))
    }
  }
})

test('the help for help lists the commands', async () => {
  const [about, all] = [await cliInProcess(['help', 'help']), await cliInProcess(['help'])]

  assert.deepEqual([about.code, about.stdout], [0, all.stdout])
})

test('the -h of a command before which -- was forgotten is no call for help', async () => {
  const { code, stderr } = await cliInProcess(['run', ...URL, 'job', 'df', '-h'])

  assert.equal(code, 64)
  assert.match(stderr, /Expected a command behind --/)
})
