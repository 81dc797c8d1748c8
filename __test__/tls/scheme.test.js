'use strict'

// Connecting without TLS to a TLS port, or the reverse, fails immediately with an explanation.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const http = require('node:http')
const net = require('node:net')
const { pipeline } = require('node:stream')
const { test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')

const distLock = require('../..')
const { certificates } = require('../support/certificates.js')
const { assertLockError, failure } = require('../support/outcome.js')
const { sharedRedis } = require('../support/redis.js')
const { startSentinels } = require('../support/sentinels.js')
const { startTlsProxy } = require('../support/tls.js')

const redis = sharedRedis({ tls: true })

/** Opens a port that disconnects any client that does not send the Redis protocol. */
async function strictPort(t) {
  const server = net.createServer((near) => {
    near.on('error', () => {})
    near.once('data', (data) => {
      if (!/^[*\w]/.test(data.toString('latin1'))) return near.destroy()
      const far = net.connect(redis.port, '127.0.0.1').on('error', () => {})
      far.write(data)
      near.pipe(far).pipe(near)
    })
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.after(() => server.close())
  return server.address().port
}

async function webPort(t) {
  const server = http.createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.after(() => server.close())
  return server.address().port
}

/** Servers to test against, with and without TLS. */
const encrypted = {
  Redis: () => redis.tlsPort,
  'a proxy': async (t) => (await startTlsProxy(t, redis, certificates().server)).port,
}
const plain = {
  Redis: () => redis.port,
  'a strict proxy': strictPort,
  'a web server': webPort,
}

const sources = {
  'a server': (port) => [`redis://127.0.0.1:${port}`, { host: '127.0.0.1', port, tls: true }],
  'a sentinel': (port) => [
    `redis+sentinel://127.0.0.1:${port}?name=mymaster`,
    `rediss+sentinel://127.0.0.1:${port}?name=mymaster`,
  ],
  'a node of a Cluster': (port) => [
    `redis+cluster://127.0.0.1:${port}`,
    { cluster: [{ host: '127.0.0.1', port }], tls: { rejectUnauthorized: false } },
  ],
  'one of several servers': (port) => [
    [`redis://127.0.0.1:${port}`],
    [{ host: '127.0.0.1', port, tls: true }],
  ],
}

async function refusal(source) {
  const locks = distLock(source, { connectTimeout: 10_000 })
  const error = await failure(locks.acquire('a'), 5000)
  locks.close()
  return error
}

for (const [what, sourcesOf] of Object.entries(sources)) {
  const option = what === 'a sentinel' ? 'sentinelTLS' : 'tls'

  for (const [who, open] of Object.entries(encrypted)) {
    test(`plain text to ${what} fails immediately if ${who} requires TLS on that port`, async (t) => {
      const port = await open(t)

      const error = await refusal(sourcesOf(port)[0])

      assert.match(
        error.message,
        new RegExp(`127.0.0.1:${port} requires TLS.*rediss.*\`${option}\``),
      )
      assertLockError(error, { code: 'ERR_LOCK_UNREACHABLE', cause: /TLS/, resource: 'a' })
    })
  }

  for (const [who, open] of Object.entries(plain)) {
    test(`TLS to ${what} fails immediately if ${who} has no TLS on that port`, async (t) => {
      const port = await open(t)

      const error = await refusal(sourcesOf(port)[1])

      assert.match(
        error.message,
        new RegExp(`127.0.0.1:${port} .*\\bnot\\b.*TLS.*rediss.*\`${option}\``),
      )
      assertLockError(error, { code: 'ERR_LOCK_UNREACHABLE', cause: /TLS/, resource: 'a' })
    })
  }
}

test('TLS to a primary without TLS fails immediately after the sentinels were reached', async (t) => {
  const { addresses, name } = await startSentinels(t, { replicas: 0, sentinels: 1 })

  const error = await refusal({ sentinels: addresses, name, tls: true })

  assert.match(error.message, /127\.0\.0\.1:\d+ .*\bnot\b.*TLS.*`tls`/)
})

/**
 * Opens a port that forwards both TLS and plain text to Redis. After `before` connections, `first` is called
 * with the next one.
 */
async function twoWayPort(t, first, plainly = () => true, before = 0) {
  const HANDSHAKE = 22
  let count = -before
  const server = net.createServer((near) => {
    near.on('error', () => {})
    near.once('data', async (data) => {
      near.pause()
      if (count++ === 0) await first(near)
      if (!near.writable || (data[0] !== HANDSHAKE && !plainly(near))) return
      const far = net.connect(data[0] === HANDSHAKE ? redis.tlsPort : redis.port, '127.0.0.1')
      far.on('error', () => {}).write(data)
      near.pipe(far).pipe(near)
    })
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => void server.close())
  return server.address().port
}

const breaks = (socket) => socket.destroy()
const refuses = (socket) => void socket.end('-ERR unencrypted connection is prohibited\r\n')

for (const [what, [isEncrypted, ...ways]] of Object.entries({
  'refuses plain text with an error, and a handshake breaks': [true, breaks, refuses],
  'accepts both, and a handshake breaks': [true, breaks],
  'accepts both, and a handshake is slow': [true, () => sleep(300)],
  'accepts both, and a plain connection breaks': [false, breaks],
})) {
  test(`no TLS mismatch is reported for a port that ${what}`, async (t) => {
    const port = await twoWayPort(t, ...ways)
    const tls = isEncrypted && { ca: certificates().ca.cert }
    const locks = distLock({ host: '127.0.0.1', port, tls })
    t.after(() => locks.close())

    assert.ok(await locks.acquire(what))
  })
}

test('no TLS mismatch is reported if a known TLS port sends a plain-text max-clients error', async (t) => {
  const isFull = (socket) => socket.end('-ERR max number of clients reached\r\n')
  const port = await twoWayPort(t, isFull, undefined, 1)
  const locks = distLock({ host: '127.0.0.1', port, tls: { ca: certificates().ca.cert } })
  t.after(() => locks.close())
  await locks.acquire('full')

  const names = Array.from({ length: 100 }, (_, at) => `full-${at}`)
  await redis.command('CLIENT', 'KILL', 'TYPE', 'normal')

  assert.ok((await Promise.all(names.map((name) => locks.acquire(name)))).every(Boolean))
})

test('an unrecognized_name alert is retried if the address has worked before', async (t) => {
  const UNRECOGNIZED_NAME = Buffer.from([21, 3, 3, 0, 2, 2, 112])
  const sockets = []
  let refusals = 0
  const front = net.createServer((near) => {
    sockets.push(near.on('error', () => {}))
    if (refusals-- > 0) return void near.once('data', () => near.end(UNRECOGNIZED_NAME))
    pipeline(near, net.connect(redis.tlsPort, '127.0.0.1'), near, () => {})
  })
  await once(front.listen(0, '127.0.0.1'), 'listening')
  const hangUp = () => sockets.forEach((socket) => socket.destroy())
  t.after(hangUp)
  t.after(() => front.close())
  const { port } = front.address()
  const lock = await distLock({
    host: '127.0.0.1',
    port,
    tls: { ca: certificates().ca.cert },
  }).acquire('routed')

  refusals = 3
  hangUp()

  assert.equal(await lock.release(), true)
})
