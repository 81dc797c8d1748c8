'use strict'

// No output of `dist-lock` passes on escape sequences from a name, an owner or a server reply.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const net = require('node:net')
const { test } = require('node:test')
const distLock = require('../..')
const { warn } = require('../../lib/diagnostics/warnings.js')
const { cli, cliInProcess } = require('../support/cli.js')
const { startRedis } = require('../support/redis.js')
const { UNSAFE_STRINGS, isSafeInJson, randomStrings } = require('../support/unsafe-strings.js')

/** Asserts that the output has at most `maxLines` lines, and that each is safe. */
function check(output, maxLines, about) {
  const lines = output.split('\n')
  assert.ok(lines.length <= maxLines + 1, `${lines.length} lines: ${about}`)
  for (const line of lines) assert.ok(isSafeInJson(line), `${JSON.stringify(line)}: ${about}`)
}

/** Names that stay distinct in Redis, which cannot store unpaired surrogates. */
const names = [...new Set(Object.values(UNSAFE_STRINGS).concat(randomStrings(150)))]
  .map((text, number) => `${text}${number}`)
  .filter((text) => text.isWellFormed?.() ?? Buffer.from(text).toString() === text)

test('ls, watch, show and release sanitize names and owners, and JSON preserves them', async (t) => {
  const { url } = await startRedis(t)
  const locks = distLock(url)
  await Promise.all(names.map((name) => locks.acquire(name, { owner: name, ttl: 600_000 })))
  const runCli = (...args) => cliInProcess([args[0], '--url', url, ...args.slice(1)])

  const table = await runCli('ls')
  const log = await runCli('watch', '--count', '1')
  const [all, events] = [
    await runCli('ls', '--json'),
    await runCli('watch', '--json', '--count', '1'),
  ]

  check(table.stdout, names.length + 1, 'ls')
  check(log.stdout, names.length, 'watch')
  check(all.stdout, Infinity, 'ls --json')
  check(events.stdout, names.length, 'watch --json')
  const held = JSON.parse(all.stdout).held
  const logged = events.stdout.trimEnd().split('\n').map(JSON.parse)
  for (const seen of [held, logged]) {
    assert.deepEqual(seen.map(({ name }) => name).sort(), [...names].sort())
    assert.ok(seen.every(({ name, owner }) => name === owner))
  }
  for (const name of names) {
    const plain = await runCli('show', '--', name)
    const json = await runCli('show', '--json', '--', name)
    const released = await runCli('release', '--', name)

    check(plain.stdout, 6, 'show')
    check(json.stdout, Infinity, 'show --json')
    assert.equal(JSON.parse(json.stdout).held[0].owner, name)
    check(released.stdout, 1, 'release')
    assert.deepEqual([plain.code, json.code, released.code], [0, 0, 0])
  }
})

test('run sanitizes the holder and the command', async (t) => {
  const { url } = await startRedis(t)
  const name = Object.values(UNSAFE_STRINGS)
    .filter((text) => !text.includes('\0') && Buffer.from(text).toString() === text)
    .join('.')
  const lock = await distLock(url).acquire(name, { owner: name, ttl: 600_000 })

  const waiting = cli(t, ['run', '--url', url, '--verbose', name, '--', 'true', name])
  await waiting.waitForOutput('waiting for')
  await lock.release()

  const { code, stderr } = await waiting
  assert.equal(code, 0)
  check(stderr, 5, stderr)
})

test('doctor sanitizes the server address', async () => {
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

test('errors sanitize the reply of the server', async (t) => {
  const reply = Object.values(UNSAFE_STRINGS).filter((text) => !/[\r\n]/.test(text))
  const server = net.createServer((socket) => {
    socket.unref().on('error', () => {})
    // One error reply per command.
    socket.on('data', (data) => {
      const commands = String(data).match(/^\*\d+\r$/gm) ?? []
      socket.write(`-ERR ${reply.join('.')}\r\n`.repeat(commands.length))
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

test('warnings are sanitized', async () => {
  const warned = once(process, 'warning')

  warn('DIST_LOCK_TEST', names.join(' '), 'nothing to do')

  assert.ok(isSafeInJson((await warned)[0].message))
})
