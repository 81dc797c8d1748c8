'use strict'

/* eslint-disable no-control-regex */

// `dist-lock watch` on terminals of any size, and with pipes that are never read.

const assert = require('node:assert/strict')
const { execFileSync, spawn } = require('node:child_process')
const { once } = require('node:events')
const { before, test } = require('node:test')
const distLock = require('../..')
const { PROGRAM, cli, hasTerminals, shellOnTerminal } = require('../support/cli.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const [HIDE_CURSOR, SHOW_CURSOR] = ['\x1b[?25l', '\x1b[?25h']
const COUNT = 30

const redis = sharedRedis()
before(async () => {
  await redis.started
  const locks = distLock(redis.url)
  for (let number = 0; number < COUNT; number++) {
    const name =
      number % 2
        ? `請求書の発行を待っている顧客の番号:${number}`
        : `invoice-export:customer-${number}`
    await locks.acquire(name, { owner: 'web-1.example.internal:1111', ttl: 600_000 })
  }
})

/** Runs a script on a terminal, where `$WATCH` is `dist-lock watch`. */
function terminal(t, script) {
  const all = script.replaceAll('$WATCH', '"$NODE" "$PROGRAM" watch')
  return shellOnTerminal(t, all, { TERM: 'xterm', DIST_LOCK_URL: redis.url })
}

/** The last frame, as lines without escape sequences. */
function lastFrame(output) {
  const last = output.slice(output.lastIndexOf('\x1b[H') + 3)
  return last.replace(/\x1b\[[\d;?]*[a-zA-Z]/g, '').split(/\r*\n/)
}

const columns = (line) => [...line].reduce((sum, letter) => sum + (letter >= '\u2e80' ? 2 : 1), 0)

test('the table fits the terminal, and shows the number of hidden locks', async (t) => {
  if (!hasTerminals) return t.skip('script(1) is not available')
  const sizes = [
    [24, 80],
    [50, 200],
    [34, 80],
    [8, 41],
    [3, 10],
    [5, 1],
    [1, 80],
  ]
  const run = ([rows, width]) =>
    terminal(t, `stty rows ${rows} cols ${width}; $WATCH --count 1`).then(({ stdout }) => stdout)
  const outputs = await Promise.all(sizes.map(run))

  for (const [at, [rows, width]] of sizes.entries()) {
    const lines = lastFrame(outputs[at])
    const about = `${rows} x ${width}:\n${lines.join('\n')}`
    assert.ok(lines.length <= rows, about)
    assert.ok(
      lines.every((line) => columns(line) <= width),
      about,
    )
    const shown = lines.filter((line) => /^(invoice|請求書)/.test(line)).length
    const more = Number(/^and (\d+) more$/m.exec(lines.join('\n'))?.[1] ?? 0)
    if (width > 10) assert.equal(shown + more, COUNT, about)
    if (rows > COUNT + 3) assert.equal(shown, COUNT, about)
  }
})

test('a terminal without a size is treated as 80x24', async (t) => {
  if (!hasTerminals) return t.skip('script(1) is not available')

  const { stdout } = await terminal(t, 'stty rows 0 cols 0; $WATCH --count 1')

  assert.equal(lastFrame(stdout).length, 24)
  assert.match(stdout, /invoice-export:customer-0 .+ web-1/)
})

test('on a dumb terminal, changes are printed as lines', async (t) => {
  if (!hasTerminals) return t.skip('script(1) is not available')

  const { stdout } = await terminal(t, 'TERM=dumb $WATCH --count 1')

  assert.ok(!stdout.includes('\x1b'), stdout)
  assert.equal(stdout.match(/Z {2}held {5}/g).length, COUNT)
})

test('the table follows the size of the terminal, and is redrawn after Ctrl-Z', async (t) => {
  if (!hasTerminals) return t.skip('script(1) is not available')
  const script =
    'tty; stty rows 24 cols 80; $WATCH --interval 1h; echo stopped; read key; fg; echo ended'
  const running = terminal(t, script)
  const press = (key) => running.child.stdin.write(key)

  const device = once(running.child.stdout, 'data').then(([text]) => /^\S+/.exec(text)[0])
  await running.waitForOutput('and 11 more')
  execFileSync('sh', ['-c', `stty rows 9 cols 50 <${await device}`])
  await running.waitForOutput('and 26 more')
  press('\x1a')
  await running.waitForOutput(/\x1b\[\?25h[^\x1b]*stopped/)
  press('\n')
  await running.waitForOutput(/stopped[^]*\x1b\[\?25l[^]*and 26 more/)
  press('\x03')

  const { stdout } = await running
  assert.ok(stdout.lastIndexOf(SHOW_CURSOR) > stdout.lastIndexOf(HIDE_CURSOR))
  assert.match(stdout, /ended/)
})

test('the cursor is restored after SIGTERM and SIGHUP', async (t) => {
  if (!hasTerminals) return t.skip('script(1) is not available')
  for (const signal of ['TERM', 'HUP']) {
    const running = terminal(t, `$WATCH & read key; kill -${signal} $!; wait $!; echo "code $?"`)
    await running.waitForOutput('invoice-export')
    running.child.stdin.write('\n')

    assert.match((await running).stdout, /\x1b\[\?25h[^\x1b]*code 0/)
  }
})

test('Ctrl-C terminates watch even if its output is not read', async (t) => {
  const server = await startRedis(t)
  // More than the pipe buffer holds.
  await distLock(server.url).acquire('x'.repeat(2e6))
  const args = [PROGRAM, 'watch', '--json', '--url', server.url]
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] })
  t.after(() => child.kill('SIGKILL'))
  await once(child.stdout, 'readable')

  child.kill('SIGINT')

  assert.deepEqual(await once(child, 'exit'), [null, 'SIGINT'])
})

test('the table is marked as stale while Redis is down, and no longer once it is back', async (t) => {
  if (!hasTerminals) return t.skip('script(1) is not available')
  const server = await startRedis(t)
  await distLock(server.url).acquire('before')
  const running = terminal(t, `$WATCH --interval 50ms --connect-timeout 1m --url ${server.url}`)
  await running.waitForOutput('before')

  await server.stop()
  await running.waitForOutput('stale')
  await server.start()
  await distLock(server.url).acquire('after')
  await running.waitForOutput('after')
  running.child.stdin.write('\x03')

  assert.doesNotMatch(lastFrame((await running).stdout).join('\n'), /stale/)
})

test('without a terminal, a hung Redis and its recovery are reported on stderr', async (t) => {
  const server = await startRedis(t)
  await distLock(server.url).acquire('before')
  const running = cli(t, ['watch', '--json', '--interval', '50ms', '--url', server.url])
  await running.waitForOutput('before')

  await server.pause()
  await running.waitForOutput('"stale"')
  server.resume()
  await running.waitForOutput('"resumed"')
  running.child.kill('SIGINT')

  const { stdout, stderr } = await running
  const events = (text) => text.match(/.+/g).map((line) => JSON.parse(line).event)
  assert.deepEqual(events(stdout), ['held'])
  assert.deepEqual(events(stderr).slice(0, 2), ['stale', 'resumed'])
})
