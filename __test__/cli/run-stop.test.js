'use strict'

// How `dist-lock run` stops its command, or lets it be stopped, without letting go of the lock too early.
//
// Known limits, too rare for docs/limitations.md:
// - After SIGTERM, SIGINT or SIGQUIT, `run` waits only a second for the release, and with Redlock only for a
//   majority. No SIGKILL follows a forwarded signal.
// - On a terminal, SIGINT and SIGQUIT are forwarded only to processes outside the foreground group, and a
//   process that is just starting may miss a signal.
// - A nested `run` doubles SIGTERM. A command that is killed may leave the terminal without echo.

const assert = require('node:assert/strict')
const { spawnSync } = require('node:child_process')
const { once } = require('node:events')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { before, beforeEach, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const { cli, cliOnTerminal, hasTerminals, shellOnTerminal } = require('../support/cli.js')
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

/** Ends by itself, in case that nothing else ends it. */
const LOOP = 'n=0; while [ $((n += 1)) -lt 600 ]; do sleep 0.05; done'
/** Says that it runs, and that it was asked to end. */
const WORK = `trap 'echo got TERM; exit 15' TERM; echo runs; ${LOOP}`
/** Cannot be stopped by asking. */
const STUBBORN = `trap 'echo got TERM' TERM; echo runs; ${LOOP}; echo survived`
/** Takes its time to end, until it is told to go on. */
const SLOW = `trap 'echo got TERM; read end; exit 0' TERM; echo runs; ${LOOP}`

/** A script for Node that starts $WORK in a shell, and does not wait for it after a signal. */
const starter = (options = '') =>
  `require('child_process').spawn('sh', ['-c', process.env.WORK], { stdio: 'inherit', ${options} })`

const hasSessions = spawnSync('setsid', ['true']).status === 0

const isFree = async (name) => (await redis.command('EXISTS', `lock:${name}`)) === 0

/** Fails if somebody else can have the lock before the command has ended. */
async function endsBeforeTheNext(running, name) {
  const waiting = locks.acquire(name)
  const isOverlap = await Promise.race([waiting.then(() => true), sleep(300, false)])
  assert.ok(!isOverlap, 'the next one has the lock already')

  running.child.stdin.end('end\n')
  await (await waiting).release()
  return running
}

for (const signal of ['TERM', 'INT', 'HUP', 'QUIT', 'USR1', 'USR2', 'ALRM']) {
  test(`SIG${signal} is passed on, and the lock held until the command has ended`, async (t) => {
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

test('a command that has been stopped ends with a signal, too, and frees the lock', async (t) => {
  const running = run(t, ['a', '--', 'sh', '-c', 'echo $$; kill -STOP $$; read end'])
  const [pid] = await once(running.child.stdout, 'data')
  const ps = ['-o', 'stat=', '-p', pid.trim()]
  const state = () => spawnSync('ps', ps, { encoding: 'utf8' }).stdout
  await eventually(() => state().startsWith('T'), 'it is stopped')

  running.child.kill('SIGTERM')

  assert.equal((await running).code, 143)
  assert.ok(await isFree('a'))
})

test('after a signal, the lock is held until all that the command has started has ended', async (t) => {
  // The outer shell ends at once.
  const running = run(t, ['a', '--', 'sh', '-c', `sh -c "$SLOW"; true`], { SLOW })
  await running.waitForOutput('runs')

  running.child.kill('SIGTERM')
  await running.waitForOutput('got TERM')

  const { code } = await endsBeforeTheNext(running, 'a')
  assert.equal(code, 143)
})

test('if somebody else kills the command, the lock is held until what it had started has ended', async (t) => {
  const script = 'exec 3<&0; sh -c "echo runs; read end <&3" & kill -KILL $$'
  const running = run(t, ['a', '--', 'sh', '-c', script])
  await running.waitForOutput('runs')

  const { code } = await endsBeforeTheNext(running, 'a')
  assert.equal(code, 137)
})

test('if SIGINT ends the command, it ends run, too, or the loop of a shell would go on', async (t) => {
  const killed = await run(t, ['--json', 'a', '--', 'sh', '-c', 'kill -INT $$'])
  const ended = await run(t, ['a', '--', 'sh', '-c', 'exit 130'])

  assert.deepEqual([killed.signal, ended.code], ['SIGINT', 130])
  assert.match(killed.stderr, /"ended","resource":"a","exitCode":130}\n.+"released"/)
})

test('what has left the process group of the command gets the signal, too, and keeps the lock', async (t) => {
  // As timeout(1) and setsid(1) do.
  const args = ['a', '--', process.execPath, '-e', starter('detached: true')]
  const running = run(t, args, { WORK: SLOW })
  await running.waitForOutput('runs')

  running.child.kill('SIGTERM')
  await running.waitForOutput('got TERM')

  const { code } = await endsBeforeTheNext(running, 'a')
  assert.equal(code, 143)
})

test('a process that has ended, but that nobody waits for, does not keep the lock', async (t) => {
  if (!hasSessions) return t.skip('there is no setsid(1) here')
  // Its parent has left the group, does not wait for it, and does not descend from the command any more.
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
  test(`Ctrl-Z ${where} stops all that the command has started, so it does not work on without the lock`, async (t) => {
    if (!hasTerminals) return t.skip('there is no script(1) here')
    const job = pipeline('run --ttl 1s a -- "$NODE" -e "$STARTER"')
    // The key does not reach what has left the process group, as timeout(1) does.
    const running = shellOnTerminal(t, `${job}; echo stopped; read line; fg`, {
      DIST_LOCK_URL: redis.url,
      STARTER: starter('detached: true'),
      WORK: LOOP.replace('do ', 'do echo beat; '),
    })
    let beats = 0
    running.child.stdout.on('data', () => (beats += 1))
    await running.waitForOutput('beat')

    running.child.stdin.write('\x1a')
    await running.waitForOutput('stopped')
    const next = await locks.acquire('a')

    const before = beats
    await sleep(300)
    assert.equal(beats, before)
    running.child.stdin.write('go on\n')
    await running.waitForOutput('the command is stopped')
    await running
    await next.release()
  })
}

test('a signal while it waits ends it, and its place in the queue', async (t) => {
  const lock = await locks.acquire('a')
  const running = run(t, ['a', '--', 'echo', 'runs'])
  await eventually(() => redis.command('EXISTS', 'dist-lock:queue:{lock:a}'), 'in the queue')

  running.child.kill('SIGINT')

  const { signal, stdout } = await running
  assert.deepEqual([signal, stdout], ['SIGINT', ''])
  await lock.release()
  assert.ok(await isFree('a'), 'nobody was granted it')
})

test('a signal after the command has ended ends the wait for a Redis that says nothing', async (t) => {
  const server = await startRedis(t)
  const work = ['sh', '-c', 'echo runs; read end; exit 3']
  const running = run(t, ['--verbose', 'a', '--', ...work], { DIST_LOCK_URL: server.url })
  await running.waitForOutput('runs')
  await server.pause()
  running.child.stdin.end('end\n')
  await running.waitForOutput('the command ended with 3')

  running.child.kill('SIGTERM')

  const { code, stderr } = await running

  assert.equal(code, 3)
  assert.match(
    stderr,
    /^dist-lock: a: may not be released, but is free within 30 s: Redis has not answered$/m,
  )
})

test('a signal that ends the command ends the wait for a Redis that says nothing, too', async (t) => {
  const server = await startRedis(t)
  const running = run(t, ['--verbose', 'a', '--', 'sh', '-c', WORK], { DIST_LOCK_URL: server.url })
  await running.waitForOutput('runs')
  await server.pause()

  running.child.kill('SIGTERM')

  const { code, stderr } = await running
  assert.equal(code, 15)
  assert.match(stderr, /: may not be released, but is free within 30 s: Redis has not answered$/m)
})

test('after a signal that only asks for a reload, it waits for a slow Redis as ever', async (t) => {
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

test('a signal while it ends does not hide how the command has ended', async (t) => {
  const main = "process.on('exit', () => process.kill(process.pid, 'SIGTERM'))"
  const NODE_OPTIONS = `--import data:text/javascript,${encodeURIComponent(main)}`

  const { code, signal } = await run(t, ['a', '--', 'sh', '-c', 'exit 3'], { NODE_OPTIONS })

  assert.deepEqual([code, signal], [3, null])
})

test('a command whose lock was deleted is asked to end, with an exit code of its own', async (t) => {
  const running = run(t, ['--ttl', '600ms', 'a', '--', 'sh', '-c', WORK])
  await running.waitForOutput('runs')

  await redis.command('DEL', 'lock:a')

  const { code, stdout, stderr } = await running
  assert.equal(code, 79)
  assert.match(stdout, /got TERM/)
  assert.match(stderr, /^dist-lock: a: the lock is lost: .+; the command is stopped$/m)
})

test('a command that goes on after a signal keeps the lock; once that is lost, it is killed', async (t) => {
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

test('when the lock is lost, what the command has started ends with it', async (t) => {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-cli-'))
  t.after(() => fs.rmSync(directory, { recursive: true, force: true }))
  const file = path.join(directory, 'beats')
  const beat = LOOP.replace('do ', `do echo beat >> ${file}; `)
  const inner = `echo runs; ${beat}`
  const running = run(t, ['--ttl', '600ms', 'a', '--', 'sh', '-c', `sh -c '${inner}'; true`])
  await running.waitForOutput('runs')

  await redis.command('DEL', 'lock:a')
  const [code] = await once(running.child, 'exit')

  const beats = () => fs.statSync(file).size
  const before = beats()
  await new Promise((resolve) => setTimeout(resolve, 200))
  assert.equal(beats(), before)
  assert.equal(code, 79)
})

test('what outlives a command that was stopped is killed, and only then it ends', async (t) => {
  const stubborn = `(trap '' TERM; echo runs; ${LOOP}; echo survived) & wait`
  const args = ['--ttl', '600ms', '--kill-after', '500ms', 'a', '--', 'sh', '-c', stubborn]
  const running = run(t, args)
  await running.waitForOutput('runs')

  const started = performance.now()
  await redis.command('DEL', 'lock:a')
  await running.waitForOutput('the command is stopped')

  // Its output ends with all that write to it.
  const { code, stdout } = await running
  assert.equal(code, 79)
  assert.equal(stdout, 'runs\n')
  assert.ok(performance.now() - started > 400, 'it had no time to end')
})

test('a command that Redis was away from for too long is stopped, without a network', async (t) => {
  const server = await startRedis(t)
  const args = ['--ttl', '400ms', '--url', server.url, 'a', '--', 'sh', '-c', WORK]
  const running = cli(t, ['run', ...args])
  await running.waitForOutput('runs')

  await server.stop()

  const { code, stdout } = await running
  assert.equal(code, 79)
  assert.match(stdout, /got TERM/)
})

test('a command that holds the lock for longer than --max-hold is stopped, and holds it until it ends', async (t) => {
  const running = run(t, ['--max-hold', '1s', 'a', '--', 'sh', '-c', SLOW])
  await running.waitForOutput('got TERM')

  const { code, stderr } = await endsBeforeTheNext(running, 'a')

  assert.equal(code, 79)
  assert.match(stderr, /^dist-lock: a: held for 1 s; the command is stopped$/m)
})

test('a command whose lock was lost is not also stopped for holding it too long', async (t) => {
  const times = ['--ttl', '1s', '--max-hold', '3s', '--kill-after', '3s']
  const running = run(t, [...times, 'a', '--', 'sh', '-c', STUBBORN])
  await running.waitForOutput('runs')

  await redis.command('DEL', 'lock:a')

  const { stderr } = await running
  assert.match(stderr, /the lock is lost/)
  assert.doesNotMatch(stderr, /held for/)
})

test('on a terminal, too, a lost lock ends all that the command has started', async (t) => {
  if (!hasTerminals) return t.skip('there is no script(1) here')
  const args = ['run', '--ttl', '600ms', 'a', '--', 'sh', '-c', 'sh -c "$WORK"; true']
  const running = cliOnTerminal(t, args, { DIST_LOCK_URL: redis.url, WORK })
  await running.waitForOutput('runs')

  await redis.command('DEL', 'lock:a')

  const { code, stdout } = await running
  assert.equal(code, 79)
  assert.match(stdout, /got TERM/)
})

test('on a terminal, after Ctrl-C, the lock is held until what the command had started has ended', async (t) => {
  if (!hasTerminals) return t.skip('there is no script(1) here')
  const args = ['run', 'a', '--', process.execPath, '-e', starter()]
  const env = { DIST_LOCK_URL: redis.url, WORK: SLOW.replaceAll('TERM', 'INT') }
  const running = cliOnTerminal(t, args, env)
  await running.waitForOutput('runs')
  // What was started just before the key may be missed.
  await sleep(3000)

  running.child.stdin.write('\x03')
  await running.waitForOutput('got INT')

  const { code } = await endsBeforeTheNext(running, 'a')
  assert.equal(code, 130)
})

test('on a terminal, Ctrl-C reaches what has left the process group of the command, too', async (t) => {
  if (!hasTerminals) return t.skip('there is no script(1) here')
  const patient = `process.on('SIGINT', () => {}); ${starter('detached: true')}`
  const running = cliOnTerminal(t, ['run', 'a', '--', process.execPath, '-e', patient], {
    DIST_LOCK_URL: redis.url,
    WORK: WORK.replaceAll('TERM', 'INT'),
  })
  await running.waitForOutput('runs')

  running.child.stdin.write('\x03')

  await running.waitForOutput('got INT')
  assert.equal((await running).code, 0)
})
