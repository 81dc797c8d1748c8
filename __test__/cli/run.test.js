'use strict'

// `dist-lock run`: a command that runs only while its lock is held.
//
// Known limits that do not affect safety:
// - Without a terminal, the command leads its own session, so `setpgid` fails.
// - The soft limit on open files is raised to the hard one.
// - `nohup` and `trap ''` work only inside the command, not in front of `dist-lock`.
// - Node 20.12 to 20.17 consumes the command's --env-file, and Node 22 its --experimental-config-file. Wrap
//   the command in `sh -c`.
// - The `acquired` line may appear after the command's first output.

const assert = require('node:assert/strict')
const { spawnSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { before, beforeEach, test } = require('node:test')
const distLock = require('../..')
const { PROGRAM, cli, cliInProcess, hasTerminals, shellOnTerminal } = require('../support/cli.js')
const { eventually } = require('../support/outcome.js')
const { read } = require('../support/pages.js')
const { startProxy } = require('../support/proxy.js')
const { freePort, sharedRedis, startRedis } = require('../support/redis.js')

let locks
const redis = sharedRedis()
before(async () => {
  await redis.started
  locks = distLock(redis.url)
})
beforeEach(() => redis.command('FLUSHALL'))

const run = (t, args, env) => cli(t, ['run', ...args], { DIST_LOCK_URL: redis.url, ...env })

const isFree = async (name) => (await redis.command('EXISTS', `lock:${name}`)) === 0

test('the command runs while the lock is held, and its exit code is passed on', async (t) => {
  const running = run(t, ['--owner', 'ada', 'a', '--', 'sh', '-c', 'echo runs; read end; exit 3'])
  await running.waitForOutput('runs')

  assert.equal((await locks.getAcquiredLock('a')).owner, 'ada')
  running.child.stdin.end('end\n')

  const { code, stdout, stderr } = await running
  assert.deepEqual({ code, stdout, stderr }, { code: 3, stdout: 'runs\n', stderr: '' })
  assert.ok(await isFree('a'))
})

test('an inherited descriptor is closed, and the redirection in the manual works', (t) => {
  const cwd = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-cli-'))
  t.after(() => fs.rmSync(cwd, { recursive: true }))
  fs.writeFileSync(path.join(cwd, 'file'), 'rows')
  fs.writeFileSync(path.join(cwd, 'load.sh'), '#!/bin/sh\ncat <&3 || echo closed', { mode: 0o755 })
  const [printed] = read('docs/limitations.md').match(/sh -c '\.\/load\.sh[^`]*/)
  const start = [process.execPath, PROGRAM, 'run', '--url', redis.url, 'a', '--']
  const outputOf = (command) =>
    spawnSync('sh', ['-c', `"$@" ${command}`, 'sh', ...start], { cwd, encoding: 'utf8' }).stdout

  assert.equal(outputOf('./load.sh 3< file'), 'closed\n')
  assert.equal(outputOf(printed), 'rows')
})

test('the command can prompt only if a standard descriptor is the terminal', async (t) => {
  if (!hasTerminals) return t.skip('script(1) is not available')
  const env = { DIST_LOCK_URL: redis.url, JOB: 'read word </dev/tty; echo "got <$word>"' }
  const outputOf = async (redirection) => {
    const running = shellOnTerminal(t, `echo | run a -- sh -c "$JOB" ${redirection} | cat`, env)
    running.child.stdin.write('yes\n')
    return (await running).stdout
  }

  assert.match(await outputOf('2>&1'), /got <>/)
  assert.match(await outputOf(''), /got <yes>/)
})

test('an argument that is not UTF-8 causes a warning, but only if the command runs', async () => {
  const start = [process.execPath, PROGRAM, 'run', '--url', redis.url, '--wait', '0', 'a', '--']
  const echo = (bytes) =>
    spawnSync('sh', ['-c', `"$@" echo a "$(printf '${bytes}')"`, 'sh', ...start], {
      encoding: 'utf8',
    })

  const [latin, utf8] = [echo('hunter\\351'), echo('hunter\\303\\251')]
  await locks.acquire('a', { ttl: 60_000 })
  const busy = echo('hunter\\351')

  assert.deepEqual([latin.status, latin.stdout], [0, 'a hunter\ufffd\n'])
  assert.match(latin.stderr, /^dist-lock: a: argument 2 .*UTF-8.*\n$/)
  assert.doesNotMatch(latin.stderr, /hunter/)
  assert.deepEqual([utf8.stdout, utf8.stderr], ['a hunteré\n', ''])
  assert.deepEqual([busy.status, busy.stderr], [75, ''])
})

test('the command receives the resource, key, owner and an increasing fencing token', async (t) => {
  const script =
    'echo "$DIST_LOCK_RESOURCE $DIST_LOCK_KEY $DIST_LOCK_OWNER $DIST_LOCK_TOKEN"; env | grep -c "$SECRET"'
  const runOnce = async () => {
    const args = ['--owner', 'ada', '--prefix', 'l:', 'a', '--', 'sh', '-c', script]
    const { stdout } = await run(t, args, { SECRET: 'DIST_LOCK_ID' })
    return stdout.split('\n')[0].split(' ')
  }

  const [first, second] = [await runOnce(), await runOnce()]

  assert.deepEqual(first.slice(0, 3), ['a', 'l:a', 'ada'])
  assert.ok(Number(second[3]) > Number(first[3]), `${first[3]} ${second[3]}`)
})

test('exactly one of five concurrent runs with --wait 0 executes, and the others are silent', async (t) => {
  const started = Array.from({ length: 5 }, () =>
    run(t, ['--wait', '0', 'a', '--', 'sh', '-c', 'echo runs; read end']),
  )
  const ended = []
  for (const running of started) running.then((outcome) => ended.push(outcome))

  await eventually(() => ended.length === 4, 'four have ended', 50000)
  for (const { code, stdout, stderr } of ended) {
    assert.deepEqual({ code, stdout, stderr }, { code: 75, stdout: '', stderr: '' })
  }
  for (const { child } of started) child.stdin.end('end\n')
  await Promise.all(started)

  assert.equal(ended.filter(({ code }) => code === 0).length, 1)
})

test('a string key written by another program counts as a busy lock', async (t) => {
  await redis.command('SET', 'lock:a', 'text')

  const busy = await run(t, ['--wait', '0', 'a', '--', 'true'])
  const waiting = run(t, ['--json', 'a', '--', 'true'])
  await eventually(
    () => redis.command('EXISTS', 'dist-lock:queue:{lock:a}').then((count) => count === 1),
    'it waits',
  )
  await redis.command('DEL', 'lock:a')

  assert.deepEqual({ ...busy }, { code: 75, signal: null, stdout: '', stderr: '' })
  assert.equal((await waiting).code, 0)
})

test('run reports the holder after waiting for one second', async (t) => {
  const lock = await locks.acquire('a', 'ada')

  const waiting = run(t, ['a', '--', 'echo', 'runs'])
  await waiting.waitForOutput('waiting for ada')
  await lock.release()

  const { code, stdout, stderr } = await waiting
  assert.deepEqual([code, stdout, stderr], [0, 'runs\n', 'dist-lock: a: waiting for ada\n'])
})

test('run reports that it is waiting for a key of another program', async (t) => {
  await redis.command('SET', 'lock:a', 'of redlock', 'PX', 60_000)

  const waiting = run(t, ['a', '--', 'true'])
  await waiting.waitForOutput('waiting for a key written by another program')
  await redis.command('DEL', 'lock:a')

  assert.equal((await waiting).code, 0)
})

test('run reports once that it is waiting for a holder that it cannot read', async (t) => {
  const rules = '+eval +evalsha +exists +hmset +pexpire +hget +del +hmget'
  const server = await startRedis(t, { users: { ada: `on >hunter2 ~lock:* ${rules}` } })
  await distLock(server.url).acquire('shared', { mode: 'shared', ttl: 60_000 })
  await server.command('HSET', 'lock:foreign', 'holder', '1')
  const urls = { foreign: server.url, shared: server.url.replace('//', '//ada:hunter2@') }

  const waits = Object.entries(urls).map(async ([name, url]) => {
    const waiting = run(t, ['--url', url, name, '--', 'true'])
    await waiting.waitForOutput('waiting')
    await server.command('DEL', `lock:${name}`)
    return waiting
  })

  for (const { code, stderr } of await Promise.all(waits)) {
    assert.equal(code, 0)
    assert.match(stderr, /^dist-lock: \w+: waiting .*no holder can be read\n$/)
  }
})

test('a nested run reports that it is waiting for its parent', async (t) => {
  const inner = [process.execPath, PROGRAM, 'run', '--wait', '3s', 'a', '--', 'true']

  const { code, stderr } = await run(t, ['--owner', 'ada', 'a', '--', ...inner])

  assert.equal(code, 75)
  assert.match(
    stderr,
    /^dist-lock: a: waiting for ada, which is waiting for this command to exit\n/,
  )
})

test('a run with --min-replicas reports another holder that has the same owner', async (t) => {
  await locks.acquire('a', 'ada')

  const waiting = run(t, ['--owner', 'ada', '--min-replicas', '1', 'a', '--', 'true'])
  await waiting.waitForOutput('waiting for')
  waiting.child.kill('SIGTERM')

  assert.match((await waiting).stderr, /^dist-lock: a: waiting for ada\n/)
})

test('run does not report itself as the holder while it waits for replicas', async (t) => {
  const running = run(t, ['--min-replicas', '1', '--wait', '1500ms', 'a', '--', 'true'])

  assert.doesNotMatch((await running).stderr, /waiting for/)
})

test('--wait waits in the queue, and reports a timeout', async (t) => {
  const lock = await locks.acquire('a')

  const timedOut = await run(t, ['--wait', '500ms', 'a', '--', 'echo', 'runs'])
  const waiting = run(t, ['a', '--', 'echo', 'runs'])
  await eventually(() => redis.command('EXISTS', 'dist-lock:queue:{lock:a}'), 'in the queue')
  await lock.release()

  assert.equal(timedOut.code, 75)
  assert.equal(timedOut.stderr, 'dist-lock: a: still busy after 500 ms\n')
  assert.equal(timedOut.stdout, '')
  assert.deepEqual([(await waiting).code, (await waiting).stdout], [0, 'runs\n'])
})

test('--conflict-exit-code sets the exit code for a busy lock', async (t) => {
  await locks.acquire('a')

  const args = ['--wait', '0', '--conflict-exit-code', '0', 'a', '--', 'echo', 'runs']
  const { code, stdout } = await run(t, args)

  assert.deepEqual([code, stdout], [0, ''])
})

test('the lock is renewed for as long as the command runs', async (t) => {
  const running = run(t, [
    '--ttl',
    '1500ms',
    'a',
    '--',
    'sh',
    '-c',
    // The last poll must get its reply before the command exits and the lock is released.
    'echo runs; sleep 3; echo done; sleep 1',
  ])
  await running.waitForOutput('runs')
  const holder = (await locks.getAcquiredLock('a')).id

  const seen = new Set()
  const poller = setInterval(async () => seen.add((await locks.getAcquiredLock('a'))?.id), 20)
  await running.waitForOutput('done')
  clearInterval(poller)

  assert.deepEqual([...seen], [holder])
  assert.equal((await running).code, 0)
})

test('--min-hold keeps the lock after an early exit, and no longer than requested', async (t) => {
  const began = performance.now()
  const { code, stderr } = await run(t, ['--json', '--min-hold', '20s', 'a', '--', 'false'])
  const { remaining } = await locks.getAcquiredLock('a')
  const since = performance.now() - began

  assert.equal(code, 1)
  assert.equal(JSON.parse(stderr.trim().split('\n').at(-1)).event, 'kept')
  assert.ok(remaining > 20000 - since && remaining <= 20000, `${remaining} after ${since}`)
})

test('a command that exits just before --min-hold elapses has not lost the lock', async (t) => {
  const proxy = await startProxy(t, redis)
  proxy.delay.reply = 400
  const { code, stderr } = await run(t, [
    '--url',
    proxy.url,
    '--min-hold',
    '300ms',
    'a',
    '--',
    'true',
  ])

  assert.equal(stderr, '')
  assert.equal(code, 0)
})

test('the lock is released immediately if the command outlasts --min-hold', async (t) => {
  const { code } = await run(t, ['--min-hold', '10ms', 'a', '--', 'sleep', '0.1'])

  assert.equal(code, 0)
  assert.ok(await isFree('a'))
})

test('a command killed by a signal gives 128 plus the signal number', async (t) => {
  const { code } = await run(t, ['a', '--', 'sh', '-c', 'kill -KILL $$'])

  assert.equal(code, 137)
  assert.ok(await isFree('a'))
})

test('run exits with 79 if the lock was deleted before the command exited', async (t) => {
  const running = run(t, ['a', '--', 'sh', '-c', 'echo runs; read end'])
  await running.waitForOutput('runs')

  await redis.command('DEL', 'lock:a')
  running.child.stdin.end('end\n')

  const { code, stderr } = await running
  assert.equal(code, 79)
  // A renewal may or may not have detected the deletion first.
  assert.match(stderr, /was lost(, possibly before the command exited|: .*deleted)/)
})

test('a failed release does not change the exit code of the command', async (t) => {
  const server = await startRedis(t)
  const args = [
    '--connect-timeout',
    '1500ms',
    '--url',
    server.url,
    'a',
    '--',
    'sh',
    '-c',
    'echo runs; read end',
  ]
  const running = cli(t, ['run', ...args])
  await running.waitForOutput('runs')

  await server.stop()
  running.child.stdin.end('end\n')

  const { code, stderr } = await running
  assert.equal(code, 0)
  assert.match(stderr, /^dist-lock: a: could not confirm the release.* 30 s: /)
})

test('a missing command gives 127 and a non-executable one 126, and the lock is released', async (t) => {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-cli-'))
  t.after(() => fs.rmSync(directory, { recursive: true, force: true }))
  const file = path.join(directory, 'no-program')
  fs.writeFileSync(file, '', { mode: 0o600 })

  const missing = await run(t, ['a', '--', 'no-such-command-here'])
  const refused = await run(t, ['a', '--', file])

  assert.equal(missing.code, 127)
  assert.match(missing.stderr, /^dist-lock: a: no-such-command-here: command not found: .+\n$/)
  assert.equal(refused.code, 126)
  assert.ok(await isFree('a'))
})

test('without Redis the command does not run, and the password is not shown', async (t) => {
  const url = `redis://:hunter2@127.0.0.1:${await freePort()}`

  for (const json of [[], ['--json']]) {
    const args = [...json, '--connect-timeout', '100ms', '--url', url, 'a', '--', 'echo', 'runs']
    const { code, stdout, stderr } = await run(t, args)

    assert.equal(code, 69)
    assert.equal(stdout, '')
    assert.match(stderr, /cannot reach Redis/)
    assert.doesNotMatch(stderr, /hunter2/)
  }
})

test('the password can be passed in its own variable', async (t) => {
  const password = 'p/w%40:@ü'
  const server = await startRedis(t, { password })

  const right = await cli(t, ['run', 'a', '--', 'echo', 'runs'], {
    REDIS_URL: server.url,
    DIST_LOCK_PASSWORD: password,
  })
  const wrong = await cli(t, ['run', 'a', '--', 'echo', 'runs'], {
    REDIS_URL: `unix://${server.path}`,
    DIST_LOCK_PASSWORD: 'hunter2',
  })

  const none = await cli(t, ['run', 'a', '--', 'echo', 'runs'], {
    REDIS_URL: `redis://127.0.0.1:${server.port}`,
  })

  assert.deepEqual([right.code, right.stdout, right.stderr], [0, 'runs\n', ''])
  assert.match(none.stderr, /NOAUTH/)
  const advice = `The password for redis://127.0.0.1:${server.port} is read from DIST_LOCK_PASSWORD, or from the URL.`
  assert.equal(none.stderr.split('\n')[1], advice)
  assert.equal(wrong.code, 69)
  assert.match(wrong.stderr, /WRONGPASS/)
  assert.doesNotMatch(wrong.stderr, /hunter2/)
})

test('with Redlock, a quorum is enough while one node is down', async (t) => {
  const servers = await Promise.all([startRedis(t), startRedis(t), startRedis(t)])
  const url = servers.map((server) => server.url).join(' ')
  const holding = cli(t, ['run', 'a', '--', 'sh', '-c', 'echo runs; read end'], {
    DIST_LOCK_URL: url,
  })
  await holding.waitForOutput('runs')
  // The command starts once any two servers have the lock.
  for (const server of servers)
    await eventually(() => server.command('EXISTS', 'lock:a'), 'the key')
  await servers[0].stop()

  const urls = servers.flatMap((server) => ['--url', server.url])
  const { code, stderr } = await cli(t, ['run', '--wait', '0', ...urls, 'a', '--', 'echo', 'runs'])

  assert.equal(code, 75, stderr)
  holding.child.stdin.end('end\n')
  assert.equal((await holding).code, 0)
})

test('with --json each event is a line of JSON on stderr', async (t) => {
  const { stdout, stderr } = await run(t, ['--json', '--owner', 'ada', 'a', '--', 'echo', 'runs'])

  const events = stderr
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line))
  assert.deepEqual(
    events.map(({ event }) => event),
    ['acquired', 'started', 'ended', 'released'],
  )
  assert.equal(events[0].owner, 'ada')
  assert.ok(events[0].fencingToken > 0)
  assert.equal(stdout, 'runs\n')
})

test('--verbose names the command before it starts', async () => {
  const { stderr } = await cliInProcess(['run', '--verbose', '--url', 'memory:', 'a', '--', 'true'])

  const messages = stderr.replace(/\d+ ms/, 'some ms').replaceAll('dist-lock: a: ', '')
  const lines = [
    'acquired after some ms; running true',
    'the command exited with 0',
    'released',
    '',
  ]
  assert.deepEqual(messages.split('\n'), lines)
})

test('run warns if the URL in the environment is memory:', async () => {
  const args = ['run', 'a', '--', 'sh', '-c', 'exit 3']

  const { code, stderr } = await cliInProcess(args, { REDIS_URL: 'memory:' })

  assert.equal(code, 3)
  assert.match(stderr, /^dist-lock: a: .*does not exclude.*memory:.*\n$/)
})

test('invalid arguments are reported with 64, and nothing runs', async () => {
  const wrong = {
    'a COMMAND is missing': ['a'],
    'two resources': ['a', 'b', '--', 'true'],
    'no resource': ['--', 'true'],
    'no unit': ['--wait', '30', 'a', '--', 'true'],
    'a ttl without end': ['--ttl', 'forever', 'a', '--', 'true'],
    'no such option': ['--forever', 'a', '--', 'true'],
    'no number': ['--conflict-exit-code', '256', 'a', '--', 'true'],
    'an empty number': ['--conflict-exit-code', '', 'a', '--', 'true'],
    'above the timer limit': ['--connect-timeout', '100d', 'a', '--', 'true'],
    'above the safe integer limit': ['--ttl', '1000000000d', 'a', '--', 'true'],
    'no URL': ['--url', 'nonsense', 'a', '--', 'true'],
  }
  const outcomes = []
  for (const [name, args] of Object.entries(wrong)) {
    outcomes.push([name, await cliInProcess(['run', ...args], { DIST_LOCK_URL: redis.url })])
  }

  for (const [name, { code, stderr }] of outcomes) {
    assert.equal(code, 64, `${name}: ${stderr}`)
    assert.match(stderr, /^dist-lock: .+\n.*dist-lock help run\n$/, name)
  }
  assert.deepEqual(await redis.command('KEYS', '*'), [])
  const messages = Object.fromEntries(outcomes.map(([name, { stderr }]) => [name, stderr]))
  assert.match(messages['two resources'], /Expected one resource before --; got a and b\n/)
  assert.match(messages['above the timer limit'], /--connect-timeout to be 24 d 20 h at most/)
})
