'use strict'

// The command does not outlive `dist-lock run`. Awaiting `run` also awaits every process that has
// inherited its output.

const assert = require('node:assert/strict')
const childProcess = require('node:child_process')
const { test } = require('node:test')
const { cli, hasTerminals, shellOnTerminal } = require('../support/cli.js')

const ENV = { DIST_LOCK_URL: 'memory:' }
const LOOP = 'n=0; while [ $((n += 1)) -lt 200 ]; do sleep 0.1; done; echo survived'
const STUBBORN = `trap 'echo got TERM' TERM; echo runs; ${LOOP}`

async function start(t, options, script) {
  const args = ['run', '--json', ...options, 'a', '--', 'sh', '-c', script]
  const running = cli(t, args, { ...ENV, STUBBORN })
  await Promise.all([running.waitForOutput('runs'), running.waitForOutput('"started"')])
  return { running }
}

for (const options of [
  ['--ttl', '1h', '--kill-after', '2s'],
  ['--ttl', '6s', '--kill-after', '1h'],
]) {
  test(`with ${options.join(' ')}, descendants of a killed run get SIGTERM, then SIGKILL`, async (t) => {
    const { running } = await start(t, options, 'sh -c "$STUBBORN"; echo survived')

    running.child.kill('SIGKILL')

    assert.equal((await running).stdout, 'runs\ngot TERM\n')
  })
}

test('a descendant is stopped if run is killed after the command has exited', async (t) => {
  const { running } = await start(t, ['--kill-after', '0'], 'sh -c "$STUBBORN"; echo survived')
  running.child.kill('SIGTERM')
  await running.waitForOutput('got TERM')

  running.child.kill('SIGKILL')

  assert.doesNotMatch((await running).stdout, /survived/)
})

test('on a terminal, only the command is stopped', { skip: !hasTerminals }, async (t) => {
  const WORK = `trap 'echo got TERM' TERM; read go; kill -9 $PPID; ${LOOP}`
  const script = 'run --json --kill-after 2s a -- sh -c "$WORK" | { cat; echo bystander; }'
  const running = shellOnTerminal(t, script, { ...ENV, WORK })
  await running.waitForOutput('"started"')

  running.child.stdin.write('\n')

  const { stdout } = await running
  assert.match(stdout, /got TERM[^]*bystander/)
  assert.doesNotMatch(stdout, /survived/)
})

test('on a terminal, an orphan in its own group is stopped', { skip: !hasTerminals }, async (t) => {
  const WORK = 'read go; (timeout 30 sh -c "kill -9 $PPID; $LOOP" &); exec sleep 30'
  const script = 'run --json a -- sh -c "$WORK" | cat'
  const running = shellOnTerminal(t, script, { ...ENV, WORK, LOOP })
  await running.waitForOutput('"started"')

  running.child.stdin.write('\n')

  assert.doesNotMatch((await running).stdout, /survived/)
})

test('a service that the command leaves behind survives a normal end', async (t) => {
  const { running } = await start(t, ['--kill-after', '0'], '(sleep 2; echo survived) & echo runs')

  const { code, stdout } = await running
  assert.deepEqual([code, stdout], [0, 'runs\nsurvived\n'])
})

test('the command runs on a system without sh', async (t) => {
  const { spawn } = childProcess
  const mock = t.mock.method(childProcess, 'spawn', (file, ...rest) =>
    spawn(file === '/bin/sh' ? '/missing/sh' : file, ...rest),
  )
  const { Child } = require('../../lib/cli/child.js')

  assert.equal(await new Child(['false'], process.env).ended, 1)
  const { pid, spawnargs } = mock.mock.calls[0].result
  assert.equal(pid, undefined)
  assert.doesNotMatch(spawnargs.join(' '), /node|dist-lock/, '`pkill -f` would match the watchdog')
})
