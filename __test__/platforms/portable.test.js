'use strict'

// What a user does on Windows: these tests need no shell, Unix socket or signal. `startRedis` does, so
// TEST_REDIS_PORT can name the port of a running server on 127.0.0.1. They run on the other systems too.

const assert = require('node:assert/strict')
const { spawn } = require('node:child_process')
const { once } = require('node:events')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { after, before, test } = require('node:test')
const { pathToFileURL } = require('node:url')
const distLock = require('../..')
const { OPENSSL, findProgram } = require('../../scripts/programs.js')
const { certificates } = require('../support/certificates.js')
const { cli } = require('../support/cli.js')
const { openConnection } = require('../support/connection.js')
const { managerFor } = require('../support/manager.js')
const { ROOT, read } = require('../support/pages.js')
const { sharedRedis } = require('../support/redis.js')
const { startTlsProxy } = require('../support/tls.js')

const isWindows = process.platform === 'win32'
const { TEST_REDIS_PORT } = process.env
const server = TEST_REDIS_PORT ? { port: Number(TEST_REDIS_PORT) } : sharedRedis()
const folder = fs.mkdtempSync(path.join(os.tmpdir(), 'dist lock '))
const quote = JSON.stringify
const IOREDIS = quote(require.resolve('ioredis-5'))
let url, locks, redis

before(async () => {
  await server.started
  url = `redis://127.0.0.1:${server.port}`
  locks = distLock(url)
  redis = await openConnection({ host: '127.0.0.1', port: server.port })
})
after(() => {
  redis.close()
  fs.rmSync(folder, { recursive: true, force: true, maxRetries: 5 })
})

/** Runs Node, and resolves with its exit code and all of its output. */
async function node(args, env) {
  const child = spawn(process.execPath, args, { env: { ...process.env, ...env } })
  let output = ''
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (text) => (output += text))
  const [code] = await once(child, 'close')
  return { code, output: output.trim() }
}

/** Prefixes code with the definitions of `url` and `locks`. */
const withLocks = (code) =>
  `const url = ${quote(url)}, locks = require(${quote(ROOT)})(url); ${code}`
const program = (code) => node(['--eval', withLocks(code)])
const command = (t, ...args) => cli(t, args, { DIST_LOCK_URL: url })

function save(name, text) {
  const file = path.join(folder, name)
  fs.writeFileSync(file, text)
  return file
}

test("the README's examples run", async () => {
  const [, [, first], [, second]] = read('README.md').matchAll(/```js\n(.*?)```/gs)
  const module = first.replace("'dist-lock'", quote(pathToFileURL(path.join(ROOT, 'index.js'))))
  const script = second
    .replace("'dist-lock'", quote(ROOT))
    .replace("'ioredis'", IOREDIS)
    .replace(/redis:[^']+/, url)

  assert.deepEqual(await node([save('first.mjs', module)]), {
    code: 0,
    output: 'sent\nalready sent',
  })
  assert.deepEqual(await node([save('second.js', script)]), { code: 0, output: 'worker 7' })
})

for (const backend of ['Redis', 'memory']) {
  test(`the demo loses no update on ${backend}`, async () => {
    const env = { REDIS_URL: backend === 'Redis' ? url : 'memory:' }

    const { code, output } = await node([path.join(ROOT, 'examples/demo.js'), '--short'], env)

    assert.match(output, /none lost\.$/)
    assert.equal(code, 0)
  })
}

test('a lock is renewed over a new connection while the event loop is blocked', async () => {
  await locks.request('renewed', { ttl: 3000 }, async (lock) => {
    const ours = new RegExp(`^id=(\\d+) .* name=dist-lock:\\S+:${process.pid} `, 'gm')
    const connections = [...(await redis.command('CLIENT', 'LIST')).matchAll(ours)]
    assert.ok(connections.length > 0)
    for (const [, id] of connections) await redis.command('CLIENT', 'KILL', 'ID', id)

    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 4000)

    assert.equal(lock.signal.aborted, false)
    assert.equal(await redis.command('EXISTS', 'lock:renewed'), 1)
  })
})

test('four processes lose no update', async () => {
  await redis.command('DEL', 'count')
  const code = `
    const redis = new (require(${IOREDIS}))(url)
    const add = async () => redis.set('count', Number(await redis.get('count')) + 1)
    Promise.all(Array.from({ length: 250 }, () => locks.request('count', add))).then(() => redis.quit())`

  await Promise.all([1, 2, 3, 4].map(() => program(code)))

  assert.equal(await redis.command('GET', 'count'), '1000')
})

test(
  'TLS works with the CA, and is refused without it',
  { skip: !findProgram(OPENSSL) },
  async (t) => {
    const { ca, server: certificate } = certificates()
    const address = await startTlsProxy(t, server, certificate)
    const request = (tls) => managerFor(t, { ...address, tls }).request('tls', Boolean)

    assert.equal(await request({ ca: ca.cert }), true)
    await assert.rejects(request({}), /certificate/)
  },
)

test('terminated workers release their lock, although only they loaded the addon', async () => {
  const worker = withLocks(`
    const { parentPort } = require('node:worker_threads')
    const hold = () => new Promise(() => parentPort.on('message', Boolean).postMessage('held'))
    locks.request('worker', { ttl: 600000, timeout: 20000 }, hold)`)
  const code = `(async () => {
    for (let count = 0; count < 10; count++) {
      const worker = new worker_threads.Worker(${quote(worker)}, { eval: true })
      await events.once(worker, 'message')
      await worker.terminate()
    }
  })()`

  assert.deepEqual(await node(['--eval', code]), { code: 0, output: '' })
})

for (const [ending, work, expected] of [
  ['its work', 'null', 0],
  ['process.exit()', 'process.exit(3)', 3],
  ['an uncaught exception', 'new Promise(() => setTimeout(() => crash))', 1],
]) {
  test(`a process exits and releases its lock after ${ending}`, async () => {
    const held = `() => (fs.writeSync(1, 'held;'), ${work})`

    const { code, output } = await program(`locks.request('exit${expected}', ${held})`)

    assert.match(output, /^held;/)
    assert.deepEqual([code, await redis.command('EXISTS', `lock:exit${expected}`)], [expected, 0])
  })
}

test('ls, show, watch, release and doctor work', async (t) => {
  const lock = await locks.acquire('shown', { ttl: 600_000, owner: 'zoë' })

  for (const args of [['ls'], ['show', 'shown'], ['watch', '--count', '1'], ['release', 'shown']]) {
    assert.match((await command(t, ...args)).stdout, /zoë/)
  }

  assert.equal(await lock.release(), false)
  assert.equal((await command(t, 'doctor')).code, 0)
})

test('run passes on the arguments, the token and the exit code', async (t) => {
  const job = 'console.log(process.argv[1], process.env.DIST_LOCK_TOKEN > 0); process.exit(7)'

  const { code, stdout } = await command(
    t,
    'run',
    'a',
    '--',
    process.execPath,
    '-e',
    job,
    'a "b" &',
  )

  assert.deepEqual([code, stdout.trim()], [7, 'a "b" & true'])
})

for (const words of [['cmd', '/c', 'npm'], ['npm'], ['npm.cmd']]) {
  test(`run starts ${words.join(' ')}, or says how to`, { skip: !isWindows }, async (t) => {
    const { code, stdout, stderr } = await command(t, 'run', 'npm', '--', ...words, '--version')

    if (code === 0 || words[0] === 'cmd') assert.match(stdout, /^\d+\.\d+/m)
    else assert.match(stderr, /cmd \/c/)
  })
}

// The job ends by itself if it is not stopped.
const JOB = save('job.js', 'console.log("pid %d;", process.pid); setTimeout(() => {}, 40000)')

for (const [what, words, skip] of [
  ['a program', [process.execPath, JOB], false],
  [
    'the child of a batch file',
    ['cmd', '/c', save('job.cmd', `@"${process.execPath}" "${JOB}"\r\n`)],
    !isWindows,
  ],
]) {
  test(`--max-hold stops ${what} before the lock is free`, { skip }, async (t) => {
    const running = command(t, 'run', '--max-hold', '5s', what, '--', ...words)
    let output = ''
    running.child.stdout.on('data', (text) => (output += text))
    const exited = once(running.child, 'exit')
    await running.waitForOutput(/pid \d+;/)
    const pid = Number(/pid (\d+);/.exec(output)[1])

    await locks.request(what, () => assert.throws(() => process.kill(pid, 0), { code: 'ESRCH' }))

    assert.equal((await exited)[0], 79)
  })
}
