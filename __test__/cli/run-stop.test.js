'use strict'

// How `dist-lock run` stops its command and forwards signals, without releasing the lock too early.
//
// Known limits that do not affect safety:
// - After SIGTERM, SIGINT or SIGQUIT, `run` waits only a second for the release, and with Redlock only for a
//   majority. No SIGKILL follows a forwarded signal.
// - On a terminal, a process that is just starting may miss a signal.
// - A nested `run` doubles SIGTERM. A command that is killed may leave the terminal without echo.
// - The command can receive SIGTERM twice under `kill %1`, but not with `--max-hold` or `kill $!`.
// - If all three standard streams are redirected, the command has no terminal for `sudo` or `ssh` to prompt on.

const assert = require('node:assert/strict')
const { spawnSync } = require('node:child_process')
const { once } = require('node:events')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { before, beforeEach, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const {
  LOOP,
  STUBBORN,
  cli,
  cliOnTerminal,
  hasTerminals,
  shellOnTerminal,
} = require('../support/cli.js')
const { eventually } = require('../support/outcome.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

let locks
const redis = sharedRedis()
before(async () => {
  await redis.started
  locks = distLock(redis.url)
})
beforeEach(() => redis.command('FLUSHALL'))

const run = (t, args, env) => cli(t, ['run', ...args], { DIST_LOCK_URL: redis.url, ...env })

/** Prints a line when it starts, and another on SIGTERM. */
const WORK = `trap 'echo got TERM; exit 15' TERM; echo runs; ${LOOP}`
/** After SIGTERM, exits only once it reads a line from stdin. */
const SLOW = `trap 'echo got TERM; read end; exit 0' TERM; echo runs; ${LOOP}`

/** A Node script that starts $WORK in a shell, and does not wait for it after a signal. */
const starter = (options = '') =>
  `require('child_process').spawn('sh', ['-c', process.env.WORK], { stdio: 'inherit', ${options} })`

const hasSessions = spawnSync('setsid', ['true']).status === 0

const isFree = async (name) => (await redis.command('EXISTS', `lock:${name}`)) === 0

/** Fails if another caller can acquire the lock before the command has exited. */
async function assertHeldUntilExit(running, name) {
  const waiting = locks.acquire(name)
  const isOverlap = await Promise.race([waiting.then(() => true), sleep(300, false)])
  assert.ok(!isOverlap, 'the next waiter got the lock too early')

  running.child.stdin.end('end\n')
  await (await waiting).release()
  return running
}

for (const signal of ['TERM', 'INT', 'HUP', 'QUIT', 'USR1', 'USR2', 'ALRM']) {
  test(`SIG${signal} is forwarded, and the lock is held until the command exits`, async (t) => {
    const work = `trap 'echo got ${signal}; exit 7' ${signal}; echo runs; ${LOOP}`
    const running = run(t, ['a', '--', 'sh', '-c', work])
    await running.waitForOutput('runs')

    running.child.kill(`SIG${signal}`)

    const { code, stdout, stderr } = await running
    assert.deepEqual([code, stdout], [7, `runs\ngot ${signal}\n`])
    assert.doesNotMatch(stderr, /Debugger/)
    assert.ok(await isFree('a'))
  })
}

test('a signal also terminates a suspended command, and the lock is released', async (t) => {
  const running = run(t, ['a', '--', 'sh', '-c', 'echo $$; kill -STOP $$; read end'])
  const [pid] = await once(running.child.stdout, 'data')
  const ps = ['-o', 'stat=', '-p', pid.trim()]
  const state = () => spawnSync('ps', ps, { encoding: 'utf8' }).stdout
  await eventually(() => state().startsWith('T'), 'it is stopped')

  running.child.kill('SIGTERM')

  assert.equal((await running).code, 143)
  assert.ok(await isFree('a'))
})

test('after a signal, the lock is held until all descendants have exited', async (t) => {
  // The outer shell ends at once.
  const running = run(t, ['a', '--', 'sh', '-c', `sh -c "$SLOW"; true`], { SLOW })
  await running.waitForOutput('runs')

  running.child.kill('SIGTERM')
  await running.waitForOutput('got TERM')

  const { code } = await assertHeldUntilExit(running, 'a')
  assert.equal(code, 143)
})

test('if another process kills the command, the lock is held until its descendants exit', async (t) => {
  const script = 'exec 3<&0; sh -c "echo runs; read end <&3" & kill -KILL $$'
  const running = run(t, ['a', '--', 'sh', '-c', script])
  await running.waitForOutput('runs')

  const { code } = await assertHeldUntilExit(running, 'a')
  assert.equal(code, 137)
})

test('if SIGINT kills the command, run re-raises it so that a shell loop stops', async (t) => {
  const killed = await run(t, ['--json', 'a', '--', 'sh', '-c', 'kill -INT $$'])
  const ended = await run(t, ['a', '--', 'sh', '-c', 'exit 130'])

  assert.deepEqual([killed.signal, ended.code], ['SIGINT', 130])
  assert.match(killed.stderr, /"ended","resource":"a","exitCode":130}\n.+"released"/)
})

test('a descendant outside the process group is signalled, and keeps the lock held', async (t) => {
  // As timeout(1) and setsid(1) do.
  const args = ['a', '--', process.execPath, '-e', starter('detached: true')]
  const running = run(t, args, { WORK: SLOW })
  await running.waitForOutput('runs')

  running.child.kill('SIGTERM')
  await running.waitForOutput('got TERM')

  const { code } = await assertHeldUntilExit(running, 'a')
  assert.equal(code, 143)
})

test('a zombie does not keep the lock held', async (t) => {
  if (!hasSessions) return t.skip('setsid(1) is not available')
  // Its parent has left the group, never reaps it, and is no longer a descendant of the command.
  const parent = `sleep 30 >&- 2>&- & exec setsid sh -c 'echo runs; exec sleep 20 >&- 2>&-'`
  const script = `(sh -c "$PARENT" &); ${LOOP}`
  const running = run(t, ['a', '--', 'sh', '-c', script], { PARENT: parent })
  await running.waitForOutput('runs')
  const started = performance.now()

  running.child.kill('SIGTERM')

  assert.equal((await running).code, 143)
  assert.ok(performance.now() - started < 10000)
})

for (const [where, pipeline] of [
  ['on a terminal', (job) => job],
  ['in a pipeline', (job) => `true | ${job} 2>&1 | cat`],
]) {
  test(`Ctrl-Z ${where} suspends all descendants, so that none runs without the lock`, async (t) => {
    if (!hasTerminals) return t.skip('script(1) is not available')
    const job = pipeline('run --ttl 1s a -- "$NODE" -e "$STARTER"')
    // Ctrl-Z does not reach a process that has left the group, as timeout(1) does.
    const running = shellOnTerminal(t, `${job}; echo stopped; read line; fg`, {
      DIST_LOCK_URL: redis.url,
      STARTER: starter('detached: true'),
      WORK: LOOP.replace('do ', 'do echo tick; '),
    })
    let ticks = 0
    running.child.stdout.on('data', () => (ticks += 1))
    await running.waitForOutput('tick')

    running.child.stdin.write('\x1a')
    await running.waitForOutput('stopped')
    const next = await locks.acquire('a')

    const before = ticks
    await sleep(300)
    assert.equal(ticks, before)
    running.child.stdin.write('go on\n')
    await running.waitForOutput('stopping the command')
    await running
    await next.release()
  })
}

test('a signal during the wait terminates run and removes its queue entry', async (t) => {
  const lock = await locks.acquire('a')
  const running = run(t, ['a', '--', 'echo', 'runs'])
  await eventually(() => redis.command('EXISTS', 'dist-lock:queue:{lock:a}'), 'in the queue')

  running.child.kill('SIGINT')

  const { signal, stdout } = await running
  assert.deepEqual([signal, stdout], ['SIGINT', ''])
  await lock.release()
  assert.ok(await isFree('a'), 'nobody was granted it')
})

test('a signal after the command has exited cuts short the wait for a hung Redis', async (t) => {
  const server = await startRedis(t)
  const work = ['sh', '-c', 'echo runs; read end; exit 3']
  const running = run(t, ['--verbose', 'a', '--', ...work], { DIST_LOCK_URL: server.url })
  await running.waitForOutput('runs')
  await server.pause()
  running.child.stdin.end('end\n')
  await running.waitForOutput('the command exited with 3')

  running.child.kill('SIGTERM')

  const { code, stderr } = await running

  assert.equal(code, 3)
  assert.match(stderr, /^dist-lock: a: could not confirm the release.* 30 s: no reply from Redis$/m)
})

test('a signal that terminates the command also cuts short the wait for a hung Redis', async (t) => {
  const server = await startRedis(t)
  const running = run(t, ['--verbose', 'a', '--', 'sh', '-c', WORK], { DIST_LOCK_URL: server.url })
  await running.waitForOutput('runs')
  await server.pause()

  running.child.kill('SIGTERM')

  const { code, stderr } = await running
  assert.equal(code, 15)
  assert.match(stderr, /: could not confirm the release.* 30 s: no reply from Redis$/m)
})

test('after a reload signal, run still waits for a slow Redis', async (t) => {
  const server = await startRedis(t)
  const work = ['sh', '-c', `trap 'echo got HUP; read end; exit 0' HUP; echo runs; ${LOOP}`]
  const running = run(t, ['--verbose', 'a', '--', ...work], { DIST_LOCK_URL: server.url })
  await running.waitForOutput('runs')
  running.child.kill('SIGHUP')
  await running.waitForOutput('got HUP')

  await server.command('CLIENT', 'PAUSE', 1500)
  running.child.stdin.end('end\n')

  assert.match((await running).stderr, /^dist-lock: a: released$/m)
})

test('a signal during exit does not replace the exit code of the command', async (t) => {
  const main = "process.on('exit', () => process.kill(process.pid, 'SIGTERM'))"
  const NODE_OPTIONS = `--import data:text/javascript,${encodeURIComponent(main)}`

  const { code, signal } = await run(t, ['a', '--', 'sh', '-c', 'exit 3'], { NODE_OPTIONS })

  assert.deepEqual([code, signal], [3, null])
})

test('if the lock is deleted, the command receives SIGTERM and run exits with 79', async (t) => {
  const running = run(t, ['--ttl', '600ms', 'a', '--', 'sh', '-c', WORK])
  await running.waitForOutput('runs')

  await redis.command('DEL', 'lock:a')

  const { code, stdout, stderr } = await running
  assert.equal(code, 79)
  assert.match(stdout, /got TERM/, stderr)
  assert.match(stderr, /^dist-lock: a: lock 'a' was lost: .+; stopping the command$/m)
})

test('a command that survives a signal keeps the lock, and is killed once the lock is lost', async (t) => {
  const args = ['--ttl', '2s', '--kill-after', '1s', 'a', '--', 'sh', '-c', STUBBORN]
  const running = run(t, args)
  await running.waitForOutput('runs')

  running.child.kill('SIGTERM')
  await running.waitForOutput('got TERM')
  assert.ok(!(await isFree('a')))
  await redis.command('FLUSHALL')

  const { code, stdout } = await running
  assert.equal(code, 79)
  assert.match(stdout, /(got TERM\n){2}/)
  assert.doesNotMatch(stdout, /survived/)
})

test('if the lock is lost, the descendants are terminated too', async (t) => {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-cli-'))
  t.after(() => fs.rmSync(directory, { recursive: true, force: true }))
  const file = path.join(directory, 'ticks')
  const tick = LOOP.replace('do ', `do echo tick >> ${file}; `)
  const inner = `echo runs; ${tick}`
  const running = run(t, ['--ttl', '600ms', 'a', '--', 'sh', '-c', `sh -c '${inner}'; true`])
  await running.waitForOutput('runs')

  await redis.command('DEL', 'lock:a')
  const [code] = await once(running.child, 'exit')

  const ticks = () => fs.statSync(file).size
  const before = ticks()
  await new Promise((resolve) => setTimeout(resolve, 200))
  assert.equal(ticks(), before)
  assert.equal(code, 79)
})

test('a descendant that outlives a stopped command is killed before run exits', async (t) => {
  const stubborn = `(trap '' TERM; echo runs; ${LOOP}; echo survived) & wait`
  const args = ['--ttl', '600ms', '--kill-after', '500ms', 'a', '--', 'sh', '-c', stubborn]
  const running = run(t, args)
  await running.waitForOutput('runs')

  const started = performance.now()
  await redis.command('DEL', 'lock:a')
  await running.waitForOutput('stopping the command')

  // The output closes only when every process that writes to it has exited.
  const { code, stdout } = await running
  assert.equal(code, 79)
  assert.equal(stdout, 'runs\n')
  assert.ok(performance.now() - started > 400, 'it had no time to end')
})

test('the command is stopped if the lease expires while Redis is unreachable', async (t) => {
  const server = await startRedis(t)
  const args = ['--ttl', '400ms', '--url', server.url, 'a', '--', 'sh', '-c', WORK]
  const running = cli(t, ['run', ...args])
  await running.waitForOutput('runs')

  await server.stop()

  const { code, stdout } = await running
  assert.equal(code, 79)
  assert.match(stdout, /got TERM/)
})

test('a command that exceeds --max-hold is stopped, and keeps the lock until it exits', async (t) => {
  const running = run(t, ['--max-hold', '1s', 'a', '--', 'sh', '-c', SLOW])
  await running.waitForOutput('got TERM')

  const { code, stderr } = await assertHeldUntilExit(running, 'a')

  assert.equal(code, 79)
  assert.match(stderr, /^dist-lock: a: .*--max-hold \(1 s\); stopping the command$/m)
})

test('--max-hold is not reported after the lock was lost', async (t) => {
  const times = ['--ttl', '1s', '--max-hold', '3s', '--kill-after', '3s']
  const running = run(t, [...times, 'a', '--', 'sh', '-c', STUBBORN])
  await running.waitForOutput('runs')

  await redis.command('DEL', 'lock:a')

  const { stderr } = await running
  assert.match(stderr, /was lost/)
  assert.doesNotMatch(stderr, /--max-hold/)
})

test('on a terminal, a lost lock also terminates all descendants', async (t) => {
  if (!hasTerminals) return t.skip('script(1) is not available')
  const args = ['run', '--ttl', '600ms', 'a', '--', 'sh', '-c', 'sh -c "$WORK"; true']
  const running = cliOnTerminal(t, args, { DIST_LOCK_URL: redis.url, WORK })
  await running.waitForOutput('runs')

  await redis.command('DEL', 'lock:a')

  const { code, stdout } = await running
  assert.equal(code, 79)
  assert.match(stdout, /got TERM/)
})

test('on a terminal, the lock is held after Ctrl-C until the descendants have exited', async (t) => {
  if (!hasTerminals) return t.skip('script(1) is not available')
  const args = ['run', 'a', '--', process.execPath, '-e', starter()]
  const env = { DIST_LOCK_URL: redis.url, WORK: SLOW.replaceAll('TERM', 'INT') }
  const running = cliOnTerminal(t, args, env)
  await running.waitForOutput('runs')
  // A process started just before Ctrl-C may be missed.
  await sleep(3000)

  running.child.stdin.write('\x03')
  await running.waitForOutput('got INT')

  const { code } = await assertHeldUntilExit(running, 'a')
  assert.equal(code, 130)
})

test('on a terminal, Ctrl-C also reaches a descendant outside the process group', async (t) => {
  if (!hasTerminals) return t.skip('script(1) is not available')
  const ignoresSigint = `process.on('SIGINT', () => {}); ${starter('detached: true')}`
  const running = cliOnTerminal(t, ['run', 'a', '--', process.execPath, '-e', ignoresSigint], {
    DIST_LOCK_URL: redis.url,
    WORK: WORK.replaceAll('TERM', 'INT'),
  })
  await running.waitForOutput('runs')

  running.child.stdin.write('\x03')

  await running.waitForOutput('got INT')
  assert.equal((await running).code, 0)
})
