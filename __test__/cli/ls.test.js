'use strict'

// `dist-lock ls`, `show`, `watch` and `release`: what people see of the locks, and do to them.

const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const { once } = require('node:events')
const net = require('node:net')
const path = require('node:path')
const { before, beforeEach, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const { promisify } = require('node:util')
const distLock = require('../..')
const { diffSnapshots } = require('../../lib/cli/diff.js')
const { matches } = require('../../lib/cli/pattern.js')
const { cli, cliOnTerminal, hasTerminals } = require('../support/cli.js')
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

const ask = (t, ...args) => cli(t, args, { DIST_LOCK_URL: redis.url })

test('ls lists the locks by name, with what a holder has and how many wait', async (t) => {
  await locks.acquire('zoo', { owner: 'ada', ttl: 60000 })
  const lock = await locks.acquire('ant', { owner: 'bob', ttl: 60000 })
  const waiting = ['cy', 'di'].map((owner) =>
    locks.acquire('ant', owner).then((next) => next.release()),
  )
  await eventually(async () => (await locks.query()).pending.length === 2, 'both wait')
  const { code, stdout } = await ask(t, 'ls')

  const [head, ant, zoo] = stdout.split('\n').map((line) => line.split(/ {2,}/))
  assert.deepEqual(head, ['RESOURCE', 'MODE', 'OWNER', 'TOKEN', 'ENDS IN', 'WAITING'])
  assert.deepEqual(ant.slice(0, 4), ['ant', 'exclusive', 'bob', String(lock.fencingToken)])
  assert.match(ant[4], /^(5\d(\.\d)? s|1 m)$/)
  assert.equal(ant[5], '2')
  assert.deepEqual([zoo[0], zoo[2], zoo[5]], ['zoo', 'ada', '0'])
  assert.equal(code, 0)
  await lock.release()
  await Promise.all(waiting)
})

test('a pattern says which locks, and with --json they come as locks.query() has them', async (t) => {
  for (const name of ['deploy:a', 'deploy:b', 'report']) await locks.acquire(name)

  const { stdout } = await ask(t, 'ls', '--json', 'deploy:*')

  const { held, pending } = JSON.parse(stdout)
  assert.deepEqual(held.map(({ name }) => name).sort(), ['deploy:a', 'deploy:b'])
  assert.deepEqual(pending, [])
  assert.ok(held[0].fencingToken > 0 && held[0].remaining > 0)
  assert.ok(!('id' in held[0]))
})

test('a long list reaches a reader who takes his time', async () => {
  const names = Array.from({ length: 600 }, (_, index) => `${index}`.padStart(100, '-'))
  await Promise.all(names.map((name) => locks.acquire(name)))
  const program = path.join(__dirname, '../../bin/dist-lock.js')
  const command = `'${process.execPath}' '${program}' ls --json | { sleep 1; cat; }`

  const { stdout } = await promisify(execFile)('sh', ['-c', command], {
    env: { ...process.env, DIST_LOCK_URL: redis.url },
  })

  assert.equal(JSON.parse(stdout).held.length, names.length)
})

test('a pattern is a pattern for the whole name and nothing else is special in it', () => {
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

test('show tells the holder and the waiters in order, or with 1 that there are none', async (t) => {
  const lock = await locks.acquire('a', 'ada')
  const second = locks.acquire('a', 'bob')
  await eventually(async () => (await locks.query()).pending.length === 1, 'bob waits')
  const third = locks.acquire('a', 'cy')
  await eventually(async () => (await locks.query()).pending.length === 2, 'cy waits')

  const [people, json, none] = await Promise.all([
    ask(t, 'show', 'a'),
    ask(t, 'show', '--json', 'a'),
    ask(t, 'show', 'another'),
  ])

  assert.equal(people.code, 0)
  const places = ['ada', 'bob', 'cy'].map((owner) => people.stdout.indexOf(owner))
  assert.deepEqual(
    [...places].sort((a, b) => a - b),
    places,
  )
  assert.ok(places[0] > 0, people.stdout)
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

test('release takes a lock away, tells its holder at once, and the next one has it', async (t) => {
  const lock = await locks.acquire('a', { owner: 'ada', ttl: 600_000 })
  const waiting = locks.acquire('a', 'bob')
  await eventually(async () => (await locks.query()).pending.length === 1, 'bob waits')

  const { code, stdout } = await ask(t, 'release', 'a')

  assert.deepEqual([code, stdout], [0, 'released a, which ada held\n'])
  assert.equal((await waiting).owner, 'bob')
  await eventually(() => lock.state === 'lost', 'ada is told')
  await (await waiting).release()
})

test('release with a token frees that holder only, and says what it did', async (t) => {
  const lock = await locks.acquire('a', 'ada')

  const wrong = await ask(t, 'release', '--token', '1', 'a')
  assert.equal(wrong.code, 1)
  assert.match(wrong.stdout, new RegExp(`another token: ${lock.fencingToken}`))
  assert.equal(lock.state, 'held')
  const right = await ask(t, 'release', '--json', '--token', String(lock.fencingToken), 'a')
  const nobody = await ask(t, 'release', 'a')

  const { released, held } = JSON.parse(right.stdout)
  assert.deepEqual([right.code, released, held[0].owner], [0, true, 'ada'])
  assert.deepEqual([nobody.code, nobody.stdout], [1, 'found no holder of a\n'])
})

test('release frees a lock from all who share it, but not if only one of them is meant', async (t) => {
  await locks.acquire('a', { owner: 'ada', mode: 'shared' })
  const lock = await locks.acquire('a', { owner: 'bob', mode: 'shared' })

  const one = await ask(t, 'release', '--token', String(lock.fencingToken), 'a')
  assert.deepEqual([one.code, (await locks.query()).held.length], [1, 2])
  const all = await ask(t, 'release', 'a')

  assert.equal(one.stdout, 'held by 2: only all can be released, without --token\n')
  assert.deepEqual([all.code, all.stdout], [0, 'released a, which ada, bob held\n'])
  assert.deepEqual((await locks.query()).held, [])
})

test('show and release ask for one lock, and do not look through the database', async (t) => {
  await locks.acquire('a', 'ada')
  await redis.command('CONFIG', 'RESETSTAT')

  const [show, release] = [await ask(t, 'show', 'a'), await ask(t, 'release', 'a')]

  assert.deepEqual([show.code, release.code], [0, 0])
  assert.doesNotMatch(await redis.command('INFO', 'commandstats'), /cmdstat_scan/)
})

test('release works where there is no queue, too', async (t) => {
  await redis.command('ACL', 'SETUSER', 'poor', 'on', '>pw', '~lock:*', '+@all')
  const url = redis.url.replace('//', '//poor:pw@')
  assert.equal((await distLock(url).info()).mode, 'classic')
  await locks.acquire('a', 'ada')

  const { code, stdout } = await ask(t, 'release', '--url', url, 'a')

  assert.deepEqual([code, stdout], [0, 'released a, which ada held\n'])
  assert.equal(await locks.getAcquiredLock('a'), null)
})

test('where there is no queue, it is not known who waits and when a lock ends, and nothing else is said', async (t) => {
  const users = {
    ada: 'on >hunter2 ~lock:* +eval +evalsha +exists +hmset +pexpire +hget +del +hmget',
  }
  const server = await startRedis(t, { users })
  await distLock(server.url).acquire('a', { ttl: 60000 })
  await server.command('HMSET', 'lock:endless', 'id', 'an id', 'owner', 'bob')
  const show = async (name, env) => {
    const asked = (...args) => cli(t, ['show', '--url', server.url, ...args, name], env)
    const [, , , holder, , waiters] = (await asked()).stdout.split('\n')
    const { held, mode } = JSON.parse((await asked('--json')).stdout)
    return [holder.split(/ {2,}/).at(-1), waiters, held[0].remaining, mode]
  }

  const known = await show('endless')
  const unknown = await show('a', { DIST_LOCK_USERNAME: 'ada', DIST_LOCK_PASSWORD: 'hunter2' })

  assert.deepEqual(known, ['never', 'Nobody waits for it.', undefined, 'queue'])
  const noQueue = 'Who waits for it is not known, as there is no queue.'
  assert.deepEqual(unknown, ['–', noQueue, null, 'classic'])
})

test('run shares a lock with --shared, and with --permits as many run as there are', async (t) => {
  const run = (...args) =>
    ask(t, 'run', '--wait', '0', ...args, '--', 'sh', '-c', 'echo runs; read end')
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

test('watch tells what happens as it happens, a line of JSON each', async (t) => {
  const watching = ask(t, 'watch', '--json', '--interval', '20ms', 'a*')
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

test('changes are told once, and a hand-off is the end of one hold and the beginning of another', () => {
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

test('watch ends after --count looks, and prints for people where there is no terminal', async (t) => {
  await locks.acquire('a', 'ada')

  const { code, stdout } = await ask(t, 'watch', '--count', '2', '--interval', '10ms')

  assert.equal(code, 0)
  assert.match(stdout, /^\d{4}-.+Z {2}held +a +by ada, token \d+\n$/)
})

test('watch forgets what it has seen, so it can run for weeks', async (t) => {
  // More than fits into the memory that it gets here, if it kept all.
  const names = Array.from({ length: 10 }, (_, index) => `${index}`.padStart(100000, '-'))
  await Promise.all(names.map((name) => locks.acquire(name)))
  const args = ['watch', '--count', '25', '--interval', '10ms']
  const env = { DIST_LOCK_URL: redis.url, NODE_OPTIONS: '--max-old-space-size=16' }

  const { code, stderr } = await cli(t, args, env)

  assert.equal(code, 0, stderr)
})

test('where looks take long, watch leaves Redis as much time for others', async (t) => {
  const proxy = await startProxy(t, redis)
  const delay = 300
  proxy.delay.reply = delay
  const looks = []
  proxy.on('request', (bytes) => {
    if (/\bSCAN\b/i.test(bytes)) looks.push(performance.now())
  })

  const { code } = await ask(t, 'watch', '--url', proxy.url, '--interval', '10ms', '--count', '3')

  assert.deepEqual([code, looks.length], [0, 3])
  assert.ok(looks[2] - looks[1] > 1.9 * delay, `${looks}`)
})

test('after an outage, watch looks as often as before', async (t) => {
  const server = await startRedis(t)
  const others = distLock(server.url)
  const watching = ask(t, 'watch', '--url', server.url, '--interval', '20ms')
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

test('watch ends at once on Ctrl-C, even while Redis does not answer', async (t) => {
  const silent = net.createServer().listen(0, '127.0.0.1')
  t.after(() => silent.close())
  await once(silent, 'listening')
  const url = `redis://127.0.0.1:${silent.address().port}`
  const watching = ask(t, 'watch', '--url', url, '--connect-timeout', '1m')
  await once(silent, 'connection')

  watching.child.kill('SIGINT')

  assert.equal((await watching).code, 0)
})

test('on a terminal there are colours, but not with NO_COLOR, and watch redraws', async (t) => {
  if (!hasTerminals) return t.skip('there is no script(1) here')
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
  assert.equal(watched.split('\x1b[H').length - 1, 3, 'once to clear, and two looks')
  assert.ok(watched.endsWith('\x1b[?25h'), 'the cursor is there again')
})

test('what somebody put into a name cannot command the terminal', async (t) => {
  await locks.acquire('a\x1b[2J', 'ada\r')

  const { stdout } = await ask(t, 'ls')

  assert.ok(!stdout.includes('\x1b') && !stdout.includes('\r'))
  assert.match(stdout, /a�\[2J .+ ada� /)
})
