'use strict'

// What `dist-lock run` does and reports after its command has exited.

const assert = require('node:assert/strict')
const { on, once } = require('node:events')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { test } = require('node:test')
const distLock = require('../..')
const { cli, cliOnTerminal, hasTerminals, shellOnTerminal } = require('../support/cli.js')
const { eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis()

const WORK = ['sh', '-c', 'echo works; read end; exit 3']
const [CTRL_S, CTRL_Q] = ['\x13', '\x11']

/** Runs a command that exits while Redis is unreachable. */
async function exitWhileDisconnected(t, ...args) {
  const proxy = await startProxy(t, redis)
  const running = cli(t, ['run', '--verbose', '--url', proxy.url, ...args, '--', ...WORK])
  await running.waitForOutput('works')
  proxy.refuse()
  proxy.hangUp()
  running.child.stdin.end('end\n')
  await running.waitForOutput('the command exited with 3')
  return { proxy, running }
}

test('a lock that expires while its release is delayed does not count as lost', async (t) => {
  const { proxy, running } = await exitWhileDisconnected(t, '--ttl', '2s', 'late')

  await eventually(async () => (await redis.command('EXISTS', 'lock:late')) === 0, 'it expires')
  await proxy.accept()

  const { code, stderr } = await running
  assert.equal(code, 3)
  assert.match(stderr, /no longer held at release.*\n$/)
})

for (const minHold of ['0', '5m']) {
  test(`with --min-hold ${minHold}, run gives up on Redis once the lock has expired`, async (t) => {
    const options = ['--ttl', '3s', '--connect-timeout', '1h', '--min-hold', minHold]
    const { running } = await exitWhileDisconnected(t, ...options, `expired:${minHold}`)

    const { code, stderr } = await running

    assert.equal(code, 3)
    assert.match(stderr, /could not .* within 3 s: cannot reach Redis: .*refused.*\n$/)
    assert.equal(await redis.command('EXISTS', `lock:expired:${minHold}`), 0)
  })
}

/** Starts a command whose child ignores SIGTERM, and lives until stdin is closed. */
async function withSurvivor(t, args, rest) {
  const job = `exec 3<&0; trap '' TERM; cat <&3 >/dev/null 2>&1 & trap - TERM; echo $!; ${rest}`
  const running = cli(t, ['run', '--url', redis.url, ...args, '--', 'sh', '-c', job])
  const [pid] = await once(running.child.stdout, 'data')
  return { running, pid: Number(pid) }
}

test('after a crash of the command, run keeps the lock and names the survivors once', async (t) => {
  const { running, pid } = await withSurvivor(t, ['crashed'], 'kill -KILL $$')

  await running.waitForOutput('waiting')
  const next = await cli(t, ['run', '--url', redis.url, '--wait', '0', 'crashed', '--', 'true'])
  running.child.stdin.end()

  const { code, stderr } = await running
  assert.deepEqual([next.code, code], [75, 137])
  assert.match(stderr, new RegExp(`^dist-lock: crashed: .*waiting .* ${pid}\n$`))
})

test('after a forwarded signal, the survivors are a JSON event', async (t) => {
  const { running, pid } = await withSurvivor(t, ['--json', 'stopped'], 'wait')

  running.child.kill('SIGTERM')
  await running.waitForOutput('survivors')
  running.child.stdin.end()

  const events = (await running).stderr.match(/.+/g).map((line) => JSON.parse(line))
  assert.deepEqual(events[2], { event: 'survivors', resource: 'stopped', pids: [pid] })
  assert.equal(events[3].event, 'ended')
})

test('a command that exits normally and leaves a daemon causes no message', async (t) => {
  const { running } = await withSurvivor(t, ['daemon'], 'exit 3')

  const { code, stderr } = await running

  assert.deepEqual([code, stderr], [3, ''])
})

test('a lock revoked in the last second of --min-hold does not count as lost', async (t) => {
  // When the command exits, `run` extends the lock, or releases it if the second has already passed.
  // The test waits until `run` has the result, because a revocation can overtake the reply.
  const preload = `
    import { subscribe } from 'node:diagnostics_channel'
    for (const name of ['extend', 'release']) subscribe('dist-lock:' + name, () => console.log('checked'))`
  const env = { NODE_OPTIONS: `--import data:text/javascript,${encodeURIComponent(preload)}` }
  const args = ['run', '--url', redis.url, '--min-hold', '1s', 'short', '--', ...WORK]
  const running = cli(t, args, env)
  await running.waitForOutput('works')
  running.child.stdin.end('end\n')
  await running.waitForOutput('checked')

  await distLock(redis.url).forceRelease('short')

  assert.equal((await running).code, 3)
})

test('a lock deleted before the command exits counts as lost, even with a short --min-hold', async (t) => {
  const running = cli(t, ['run', '--url', redis.url, '--min-hold', '1s', 'gone', '--', ...WORK])
  await running.waitForOutput('works')

  await redis.command('DEL', 'lock:gone')
  running.child.stdin.end('end\n')

  assert.equal((await running).code, 79)
})

test('a failed extension for --min-hold is reported with the ttl', async (t) => {
  const { running } = await exitWhileDisconnected(
    t,
    '--connect-timeout',
    '1s',
    '--min-hold',
    '5m',
    'kept',
  )

  const { code, stderr } = await running

  assert.equal(code, 3)
  assert.match(stderr, /--min-hold.* within 30 s: /)
})

test('on a terminal, an orphan is stopped with the command', async (t) => {
  if (!hasTerminals || !fs.existsSync('/proc/self/environ')) return t.skip('only on Linux')
  const running = shellOnTerminal(t, 'run orphan -- sh -c "$JOB"', {
    DIST_LOCK_URL: redis.url,
    JOB: '(sh -c "$WORKER" &); echo left; exec sleep 30',
    WORKER: "trap 'echo got TERM; exit' TERM; echo works; sleep 30 & wait",
  })
  await Promise.all([running.waitForOutput('works'), running.waitForOutput('left')])

  await distLock(redis.url).forceRelease('orphan')

  assert.match((await running).stdout, /got TERM/)
})

test('run keeps the exit code of the command if its terminal is closed and resized', async (t) => {
  if (!hasTerminals) return t.skip('script(1) is not available')
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-cli-'))
  t.after(() => fs.rmSync(directory, { recursive: true, force: true }))
  const FILE = path.join(directory, 'code')
  const script = 'set +m; ulimit -c 0; trap : HUP; run closed -- sh -c "$JOB"; echo $? > "$FILE"'
  const JOB = "trap '' HUP; echo works; read end; kill -WINCH $PPID; sleep 0.3; exit 3"
  const preload = path.join(directory, 'preload.js')
  fs.writeFileSync(preload, 'process.stderr')
  const env = { DIST_LOCK_URL: redis.url, NODE_OPTIONS: `--require ${preload}`, FILE, JOB }
  const running = shellOnTerminal(t, script, env)
  await running.waitForOutput('works')

  running.child.kill('SIGKILL')

  const code = () => fs.readFileSync(FILE, { encoding: 'utf8', flag: 'a+' })
  await eventually(() => code() !== '', 'it ends')
  assert.equal(code(), '3\n')
})

for (const minHold of ['0', '2s']) {
  test(`a blocked terminal does not keep the lock beyond --min-hold ${minHold}`, async (t) => {
    if (!hasTerminals) return t.skip('script(1) is not available')
    const options = ['--verbose', '--url', redis.url, '--ttl', '1s', '--min-hold', minHold]
    const running = cliOnTerminal(t, ['run', ...options, 'stalled', '--', ...WORK])
    await running.waitForOutput('works')

    running.child.stdin.write(`${CTRL_S}end\n`)

    await eventually(
      async () => (await redis.command('EXISTS', 'lock:stalled')) === 0,
      'it is free',
    )
    running.child.stdin.write(CTRL_Q)
    const { code, stdout } = await running
    assert.equal(code, 3)
    assert.match(stdout, /the command exited with 3/)
  })
}

test('--min-hold keeps the lock even if a renewal arrives after its extension', async (t) => {
  const proxy = await startProxy(t, redis)
  const options = ['--ttl', '6s', '--min-hold', '1h']
  const running = cli(t, ['run', '--url', proxy.url, ...options, 'crossed', '--', ...WORK])
  const isKept = async () => (await redis.command('PTTL', 'lock:crossed')) > 3_000_000
  await running.waitForOutput('works')
  for await (const [bytes] of on(proxy, 'request')) if (bytes.includes('\r\n6000\r\n')) break
  proxy.hangUp()

  running.child.stdin.end('end\n')
  await eventually(isKept, 'it is extended')
  // Simulates that renewal arriving late through a proxy.
  await redis.command('PEXPIRE', 'lock:crossed', '6000')

  assert.equal((await running).code, 3)
  assert.ok(await isKept())
})

test('no renewal resets the ttl after the extension for a shorter --min-hold', async (t) => {
  const proxy = await startProxy(t, redis)
  const options = ['--ttl', '6s', '--min-hold', '5999ms']
  const running = cli(t, ['run', '--url', proxy.url, ...options, 'last', '--', ...WORK])
  await running.waitForOutput('works')
  let sent = ''
  proxy.on('request', (bytes) => {
    // Delay the reply to the extension until after the next renewal is due.
    if (/\r\n[1-5]\d{3}\r\n/.test(bytes)) proxy.delay.reply = 2200
    if (proxy.delay.reply) sent += bytes
  })

  running.child.stdin.end('end\n')

  assert.equal((await running).code, 3)
  assert.match(sent, /lock:last/)
  assert.doesNotMatch(sent, /\r\n6000\r\n/)
})

test('a signal listener from NODE_OPTIONS does not terminate run before its command', async (t) => {
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), 'preload-'))
  t.after(() => fs.rmSync(folder, { recursive: true }))
  const file = path.join(folder, 'tracing.js')
  fs.writeFileSync(file, "process.on('SIGTERM', () => process.exit(0))")
  const work = ['sh', '-c', 'trap "exit 3" TERM; echo works; read end']
  const env = { NODE_OPTIONS: `--require ${JSON.stringify(file)}` }
  const running = cli(t, ['run', '--url', redis.url, 'preload', '--', ...work], env)
  await running.waitForOutput('works')

  running.child.kill('SIGTERM')

  assert.equal((await running).code, 3)
})

for (const [how, rest] of [
  ['ends', ''],
  ['is killed', 'kill -9 $$'],
]) {
  test(`terminal modes are not reset if the command ${how}`, { skip: !hasTerminals }, async (t) => {
    const script = `run --url ${redis.url} quiet -- sh -c 'stty -echo; ${rest}'; stty -a`

    const { stdout } = await shellOnTerminal(t, script)

    assert.match(stdout, /\s-echo\s/)
  })
}
