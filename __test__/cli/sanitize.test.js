'use strict'

// Whatever somebody puts into a name, an owner or an answer of the server: no output of `dist-lock` carries it out.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const net = require('node:net')
const { test } = require('node:test')
const distLock = require('../..')
const { warn } = require('../../lib/diagnostics/warnings.js')
const { cli, cliInProcess } = require('../support/cli.js')
const { startRedis } = require('../support/redis.js')
const { UNSAFE_STRINGS, isSafeInJson, randomStrings } = require('../support/unsafe-strings.js')

/** Checks the lines of an output, of which so many may be there. */
function check(output, most, about) {
  const lines = output.split('\n')
  assert.ok(lines.length <= most + 1, `${lines.length} lines: ${about}`)
  for (const line of lines) assert.ok(isSafeInJson(line), `${JSON.stringify(line)}: ${about}`)
}

/** Names that stay different in Redis, which knows no halves of characters. */
const names = [...new Set(Object.values(UNSAFE_STRINGS).concat(randomStrings(150)))]
  .map((text, number) => `${text}${number}`)
  .filter((text) => text.isWellFormed?.() ?? Buffer.from(text).toString() === text)

test('ls, watch, show and release show names and owners safely, and JSON has them exactly', async (t) => {
  const { url } = await startRedis(t)
  const locks = distLock(url)
  await Promise.all(names.map((name) => locks.acquire(name, { owner: name, ttl: 600_000 })))
  const ask = (...args) => cliInProcess([args[0], '--url', url, ...args.slice(1)])

  const table = await ask('ls')
  const log = await ask('watch', '--count', '1')
  const [all, events] = [await ask('ls', '--json'), await ask('watch', '--json', '--count', '1')]

  check(table.stdout, names.length + 1, 'ls')
  check(log.stdout, names.length, 'watch')
  check(all.stdout, Infinity, 'ls --json')
  check(events.stdout, names.length, 'watch --json')
  const held = JSON.parse(all.stdout).held
  const told = events.stdout.trimEnd().split('\n').map(JSON.parse)
  for (const seen of [held, told]) {
    assert.deepEqual(seen.map(({ name }) => name).sort(), [...names].sort())
    assert.ok(seen.every(({ name, owner }) => name === owner))
  }
  for (const name of names) {
    const people = await ask('show', '--', name)
    const json = await ask('show', '--json', '--', name)
    const released = await ask('release', '--', name)

    check(people.stdout, 6, 'show')
    check(json.stdout, Infinity, 'show --json')
    assert.equal(JSON.parse(json.stdout).held[0].owner, name)
    check(released.stdout, 1, 'release')
    assert.deepEqual([people.code, json.code, released.code], [0, 0, 0])
  }
})

test('run shows safely for whom it waits, and what it runs', async (t) => {
  const { url } = await startRedis(t)
  const name = Object.values(UNSAFE_STRINGS)
    .filter((text) => !text.includes('\0') && Buffer.from(text).toString() === text)
    .join('.')
  const lock = await distLock(url).acquire(name, { owner: name, ttl: 600_000 })

  const waiting = cli(t, ['run', '--url', url, '--verbose', name, '--', 'true', name])
  await waiting.waitForOutput('waits for')
  await lock.release()

  const { code, stderr } = await waiting
  assert.equal(code, 0)
  check(stderr, 5, stderr)
})

test('doctor shows safely where it has looked', async () => {
  const { code, stdout } = await cliInProcess([
    'doctor',
    '--samples',
    '1',
    '--url',
    'memory:\x1b[31m',
  ])

  assert.equal(code, 0)
  assert.match(stdout, /^memory:�\[31m\n/)
})

test('errors show safely what the server answers', async (t) => {
  const answer = Object.values(UNSAFE_STRINGS).filter((text) => !/[\r\n]/.test(text))
  const server = net.createServer((socket) => {
    socket.unref().on('error', () => {})
    // One for each command.
    socket.on('data', (data) => {
      const commands = String(data).match(/^\*\d+\r$/gm) ?? []
      socket.write(`-ERR ${answer.join('.')}\r\n`.repeat(commands.length))
    })
  })
  server.listen(0, '127.0.0.1')
  t.after(() => server.close())
  await once(server, 'listening')
  const url = `redis://127.0.0.1:${server.address().port}`

  const error = await distLock(url)
    .acquire('a')
    .catch((error) => error)
  const { code, stderr } = await cliInProcess(['ls', '--url', url])

  assert.equal(error.redisCode, 'ERR')
  assert.ok(isSafeInJson(error.message) && isSafeInJson(error.cause.message), error.message)
  assert.equal(code, 69, stderr)
  check(stderr, 2, 'ls')
})

test('warnings show safely whatever they are about', async () => {
  const warned = once(process, 'warning')

  warn('DIST_LOCK_TEST', names.join(' '), 'nothing to do')

  assert.ok(isSafeInJson((await warned)[0].message))
})
