'use strict'

// `dist-lock ls`, `show`, `watch` and `release`.

const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const { once } = require('node:events')
const net = require('node:net')
const { before, beforeEach, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const { promisify } = require('node:util')
const distLock = require('../..')
const { diffSnapshots } = require('../../lib/cli/diff.js')
const { matches } = require('../../lib/cli/pattern.js')
const { PROGRAM, cli, cliOnTerminal, hasTerminals } = require('../support/cli.js')
const { eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

let locks
const redis = sharedRedis()
before(async () => {
  await redis.started
  locks = distLock(redis.url)
})
beforeEach(() => redis.command('FLUSHALL'))

const runCli = (t, ...args) => cli(t, args, { DIST_LOCK_URL: redis.url })

test('ls lists locks by name, with their holder and number of waiters', async (t) => {
  await locks.acquire('zoo', { owner: 'ada', ttl: 60000 })
  const lock = await locks.acquire('ant', { owner: 'bob', ttl: 60000 })
  const waiting = ['cy', 'di'].map((owner) =>
    locks.acquire('ant', owner).then((next) => next.release()),
  )
  await eventually(async () => (await locks.query()).pending.length === 2, 'both wait')
  const { code, stdout } = await runCli(t, 'ls')

  const [head, ant, zoo] = stdout.split('\n').map((line) => line.split(/ {2,}/))
  assert.deepEqual(head, ['RESOURCE', 'MODE', 'OWNER', 'TOKEN', 'ENDS IN', 'WAITING', 'AGE'])
  assert.deepEqual(ant.slice(0, 4), ['ant', 'exclusive', 'bob', String(lock.fencingToken)])
  assert.match(ant[4], /^(5\d(\.\d)? s|1 m)$/)
  assert.equal(ant[5], '2')
  assert.deepEqual([zoo[0], zoo[2], zoo[5]], ['zoo', 'ada', '0'])
  assert.equal(code, 0)
  await lock.release()
  await Promise.all(waiting)
})

test('ls filters by pattern, and --json has the fields of locks.query()', async (t) => {
  for (const name of ['deploy:a', 'deploy:b', 'report']) await locks.acquire(name)

  const { stdout } = await runCli(t, 'ls', '--json', 'deploy:*')

  const { held, pending } = JSON.parse(stdout)
  assert.deepEqual(held.map(({ name }) => name).sort(), ['deploy:a', 'deploy:b'])
  assert.deepEqual(pending, [])
  assert.ok(held[0].fencingToken > 0 && held[0].remaining > 0)
  assert.ok(!('id' in held[0]))
})

test('a slow reader receives a long list in full', async () => {
  const names = Array.from({ length: 600 }, (_, index) => `${index}`.padStart(100, '-'))
  await Promise.all(names.map((name) => locks.acquire(name)))
  const command = `'${process.execPath}' '${PROGRAM}' ls --json | { sleep 1; cat; }`

  const { stdout } = await promisify(execFile)('sh', ['-c', command], {
    env: { ...process.env, DIST_LOCK_URL: redis.url },
  })

  assert.equal(JSON.parse(stdout).held.length, names.length)
})

test('a pattern matches the whole name, and only * and ? are special', () => {
  const cases = [
    ['a*', ['a', 'ab', 'a\nb'], ['ba']],
    ['a?c', ['abc', 'a🔒c'], ['ac', 'abbc']],
    ['a.c', ['a.c'], ['abc']],
    ['[a]+(b)\\|^$', ['[a]+(b)\\|^$'], ['ab']],
    ['*', ['', 'anything'], []],
  ]

  for (const [pattern, yes, no] of cases) {
    for (const name of yes) assert.ok(matches(pattern)(name), `${pattern} ${name}`)
    for (const name of no) assert.ok(!matches(pattern)(name), `${pattern} ${name}`)
  }
  assert.ok(matches()('anything'))
})

test('show prints the holder and the waiters in order, and exits with 1 if there are none', async (t) => {
  const lock = await locks.acquire('a', 'ada')
  const second = locks.acquire('a', 'bob')
  await eventually(async () => (await locks.query()).pending.length === 1, 'bob waits')
  const third = locks.acquire('a', 'cy')
  await eventually(async () => (await locks.query()).pending.length === 2, 'cy waits')

  const [text, json, none] = await Promise.all([
    runCli(t, 'show', 'a'),
    runCli(t, 'show', '--json', 'a'),
    runCli(t, 'show', 'another'),
  ])

  assert.equal(text.code, 0)
  const positions = ['ada', 'bob', 'cy'].map((owner) => text.stdout.indexOf(owner))
  assert.deepEqual(
    [...positions].sort((a, b) => a - b),
    positions,
  )
  assert.ok(positions[0] > 0, text.stdout)
  const { held, pending } = JSON.parse(json.stdout)
  assert.deepEqual([held[0].owner, held[0].fencingToken], ['ada', lock.fencingToken])
  assert.deepEqual(
    pending.map(({ owner, position }) => [owner, position]),
    [
      ['bob', 1],
      ['cy', 2],
    ],
  )
  assert.equal(none.code, 1)
  assert.match(none.stdout, /No holder was found\./)
  await lock.release()
  await (await second).release()
  await (await third).release()
})

test('release revokes a lock, notifies its holder and hands it to the next waiter', async (t) => {
  const lock = await locks.acquire('a', { owner: 'ada', ttl: 600_000 })
  const waiting = locks.acquire('a', 'bob')
  await eventually(async () => (await locks.query()).pending.length === 1, 'bob waits')

  const { code, stdout } = await runCli(t, 'release', 'a')

  assert.deepEqual([code, stdout], [0, 'released a, held by ada\n'])
  assert.equal((await waiting).owner, 'bob')
  await eventually(() => lock.state === 'lost', 'ada is notified')
  await (await waiting).release()
})

test('release --token revokes only that holder, and reports the result', async (t) => {
  const lock = await locks.acquire('a', 'ada')

  const wrong = await runCli(t, 'release', '--token', '1', 'a')
  assert.equal(wrong.code, 1)
  assert.match(wrong.stdout, new RegExp(`different token: ${lock.fencingToken}`))
  assert.equal(lock.state, 'held')
  const right = await runCli(t, 'release', '--json', '--token', String(lock.fencingToken), 'a')
  const nobody = await runCli(t, 'release', 'a')

  const { released, held } = JSON.parse(right.stdout)
  assert.deepEqual([right.code, released, held[0].owner], [0, true, 'ada'])
  assert.deepEqual([nobody.code, nobody.stdout], [1, 'found no holder of a\n'])
})

test('release revokes all holders of a shared lock', async (t) => {
  for (const owner of ['ada', 'bob']) await locks.acquire('a', { owner, mode: 'shared' })

  const { code, stdout } = await runCli(t, 'release', 'a')

  assert.deepEqual([code, stdout], [0, 'released a, held by ada, bob\n'])
  assert.deepEqual((await locks.query()).held, [])
})

for (const command of [['ls'], ['show', 'a']]) {
  const name = `an empty ${command[0]} says where it searched, but only on a terminal`
  test(name, { skip: !hasTerminals }, async (t) => {
    const server = await startRedis(t, { password: 'swordfish' })
    const address = `127.0.0.1:${server.port}`
    const env = { DIST_LOCK_URL: `redis://:swordfish@${address}/3`, DIST_LOCK_PREFIX: 'shop:' }

    const [empty, piped] = await Promise.all([cliOnTerminal(t, command, env), cli(t, command, env)])
    await distLock(env.DIST_LOCK_URL, { keyPrefix: 'shop:' }).acquire('a')
    const found = await cliOnTerminal(t, command, env)

    assert.match(empty.stdout, new RegExp(`database 3 of redis://${address}, prefix 'shop:'`))
    assert.doesNotMatch(empty.stdout, /swordfish/)
    assert.doesNotMatch(piped.stdout + piped.stderr + found.stdout, /database/)
  })
}

test('show and release do not scan the database', async (t) => {
  await locks.acquire('a', 'ada')
  await redis.command('CONFIG', 'RESETSTAT')

  const [show, release] = [await runCli(t, 'show', 'a'), await runCli(t, 'release', 'a')]

  assert.deepEqual([show.code, release.code], [0, 0])
  assert.doesNotMatch(await redis.command('INFO', 'commandstats'), /cmdstat_scan/)
})

test('release works in polling mode', async (t) => {
  await redis.command('ACL', 'SETUSER', 'poor', 'on', '>pw', '~lock:*', '+@all')
  const url = redis.url.replace('//', '//poor:pw@')
  assert.equal((await distLock(url).info()).mode, 'classic')
  await locks.acquire('a', 'ada')

  const { code, stdout } = await runCli(t, 'release', '--url', url, 'a')

  assert.deepEqual([code, stdout], [0, 'released a, held by ada\n'])
  assert.equal(await locks.getAcquiredLock('a'), null)
})

test('in polling mode, show reports the waiters and the expiry as unknown', async (t) => {
  const users = {
    ada: 'on >hunter2 ~lock:* +eval +evalsha +exists +hmset +pexpire +hget +del +hmget',
  }
  const server = await startRedis(t, { users })
  await distLock(server.url).acquire('a', { ttl: 60000 })
  await server.command('HMSET', 'lock:endless', 'id', 'an id', 'owner', 'bob')
  const show = async (name, env) => {
    const runShow = (...args) => cli(t, ['show', '--url', server.url, ...args, name], env)
    const [, , , holder, , waiters] = (await runShow()).stdout.split('\n')
    const { held, mode } = JSON.parse((await runShow('--json')).stdout)
    return [holder.split(/ {2,}/)[3], waiters, held[0].remaining, mode]
  }

  const known = await show('endless')
  const unknown = await show('a', { DIST_LOCK_USERNAME: 'ada', DIST_LOCK_PASSWORD: 'hunter2' })

  assert.deepEqual(known, ['never', 'No waiters.', undefined, 'queue'])
  const noQueue = 'Waiters are unknown in polling mode.'
  assert.deepEqual(unknown, ['–', noQueue, null, 'classic'])
})

test('run takes a shared lock with --shared, and a semaphore permit with --permits', async (t) => {
  const run = (...args) =>
    runCli(t, 'run', '--wait', '0', ...args, '--', 'sh', '-c', 'echo runs; read end')
  const shared = [run('--shared', 'a'), run('--shared', 'a')]
  const some = [run('--permits', '2', 'b'), run('--permits', '2', 'b')]
  const all = [...shared, ...some]
  await Promise.all(all.map((running) => running.waitForOutput('runs')))

  const outcomes = await Promise.all([run('a'), run('--permits', '2', 'b')])

  assert.deepEqual(
    outcomes.map(({ code }) => code),
    [75, 75],
  )
  for (const { child } of all) child.stdin.end('end\n')
  for (const running of all) assert.equal((await running).code, 0)
})

test('watch --json prints one line per change', async (t) => {
  const watching = runCli(t, 'watch', '--json', '--interval', '20ms', 'a*')
  await locks.acquire('another')
  await locks.acquire('beside')
  await watching.waitForOutput('another')
  const lock = await locks.acquire('a', 'ada')
  await watching.waitForOutput(/"held","name":"a"/)
  const waiting = locks.acquire('a', 'bob')
  await watching.waitForOutput(/"waiting","name":"a","waiting":1/)
  await lock.release()
  await watching.waitForOutput(/"freed","name":"a","owner":"ada"/)
  await watching.waitForOutput(/"held","name":"a","owner":"bob"/)

  watching.child.kill('SIGINT')
  const { code, stdout, stderr } = await watching

  assert.deepEqual([code, stderr], [0, ''])
  const events = stdout
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line))
  assert.ok(events.every(({ at, name }) => Date.parse(at) > 0 && name !== 'beside'))
  const held = events.filter(({ event, name }) => event === 'held' && name === 'a')
  assert.ok(held[1].fencingToken > held[0].fencingToken)
  await (await waiting).release()
})

test('each change is reported once, and a handoff is a freed event and a held event', () => {
  const lock = (owner, fencingToken) => ({ name: 'a', clientId: 'c', owner, fencingToken })
  const one = { held: [lock('ada', 1)], pending: [{ name: 'a' }, { name: 'a' }] }
  const two = { held: [lock('bob', 2)], pending: [{ name: 'a' }] }

  const withoutTokens = (owner) => ({ held: [lock(owner)], pending: [] })

  assert.deepEqual(diffSnapshots(one, one), [])
  assert.equal(diffSnapshots(withoutTokens('ada'), withoutTokens('bob')).length, 2)
  assert.deepEqual(
    diffSnapshots(one, two).map(({ event, owner, waiting }) => [event, owner ?? waiting]),
    [
      ['freed', 'ada'],
      ['held', 'bob'],
      ['waiting', 1],
    ],
  )
})

test('watch exits after --count polls, and prints plain text without a terminal', async (t) => {
  await locks.acquire('a', 'ada')

  const { code, stdout } = await runCli(t, 'watch', '--count', '2', '--interval', '10ms')

  assert.equal(code, 0)
  assert.match(stdout, /^\d{4}-.+Z {2}held +a +by ada, token \d+, for [\d.]+ m?s\n$/)
})

test('watch does not retain old snapshots', async (t) => {
  // Retaining every snapshot would exceed the heap limit below.
  const names = Array.from({ length: 10 }, (_, index) => `${index}`.padStart(100000, '-'))
  await Promise.all(names.map((name) => locks.acquire(name)))
  const args = ['watch', '--count', '25', '--interval', '10ms']
  const env = { DIST_LOCK_URL: redis.url, NODE_OPTIONS: '--max-old-space-size=16' }

  const { code, stderr } = await cli(t, args, env)

  assert.equal(code, 0, stderr)
})

test('if polls are slow, watch idles for as long as they take', async (t) => {
  const proxy = await startProxy(t, redis)
  const delay = 300
  proxy.delay.reply = delay
  const polls = []
  proxy.on('request', (bytes) => {
    if (/\bSCAN\b[^]*\nlock:/i.test(bytes)) polls.push(performance.now())
  })

  const { code } = await runCli(
    t,
    'watch',
    '--url',
    proxy.url,
    '--interval',
    '10ms',
    '--count',
    '3',
  )

  assert.deepEqual([code, polls.length], [0, 3])
  assert.ok(polls[2] - polls[1] > 1.9 * delay, `${polls}`)
})

test('after an outage, watch polls at its normal interval', async (t) => {
  const server = await startRedis(t)
  const others = distLock(server.url)
  const watching = runCli(t, 'watch', '--url', server.url, '--interval', '20ms')
  await others.acquire('before')
  await watching.waitForOutput('before')

  const outage = 3000
  await server.pause()
  await sleep(outage)
  server.resume()
  await others.acquire('after')
  const began = performance.now()
  await watching.waitForOutput('after')

  assert.ok(performance.now() - began < outage / 2)
})

test('watch exits immediately on Ctrl-C, even if Redis is not replying', async (t) => {
  const silent = net.createServer().listen(0, '127.0.0.1')
  t.after(() => silent.close())
  await once(silent, 'listening')
  const url = `redis://127.0.0.1:${silent.address().port}`
  const watching = runCli(t, 'watch', '--url', url, '--connect-timeout', '1m')
  await once(silent, 'connection')

  watching.child.kill('SIGINT')

  assert.equal((await watching).code, 0)
})

test('on a terminal, output is coloured unless NO_COLOR is set, and watch redraws', async (t) => {
  if (!hasTerminals) return t.skip('script(1) is not available')
  await locks.acquire('a', 'ada')
  const onTerminal = async (args, env) => {
    const all = { TERM: 'xterm', DIST_LOCK_URL: redis.url, ...env }
    return (await cliOnTerminal(t, args, all)).stdout
  }

  const [coloured, plain, watched] = await Promise.all([
    onTerminal(['ls']),
    onTerminal(['ls'], { NO_COLOR: '1' }),
    onTerminal(['watch', '--count', '2', '--interval', '50ms']),
  ])

  assert.ok(coloured.includes('\x1b[1mRESOURCE'), coloured)
  assert.ok(!plain.includes('\x1b'), plain)
  assert.equal(watched.split('\x1b[H').length - 1, 3, 'once to clear, and two polls')
  assert.ok(watched.endsWith('\x1b[?25h'), 'the cursor is restored')
})

test('a lock name cannot inject terminal escape sequences', async (t) => {
  await locks.acquire('a\x1b[2J', 'ada\r')

  const { stdout } = await runCli(t, 'ls')

  assert.ok(!stdout.includes('\x1b') && !stdout.includes('\r'))
  assert.match(stdout, /a�\[2J .+ ada� /)
})
