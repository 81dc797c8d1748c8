'use strict'

// The address belongs to another service, or the server rejects authentication. The error names the
// cause and the remedy, and is immediate if a retry would not help.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const http = require('node:http')
const net = require('node:net')
const { pipeline } = require('node:stream')
const { describe, test } = require('node:test')
const distLock = require('../..')
const { assertLockError, failure } = require('../support/outcome.js')
const { startRedis } = require('../support/redis.js')

/** Immediate errors do not wait for this timeout. */
const LIMITS = { connectTimeout: 20000 }
const AT_ONCE = 2000
/** For errors that do wait. An attempt must reach the server in this time, even if the machine stalls. */
const SHORT_LIMITS = { connectTimeout: 1500 }

/** Starts a server of `node:net` or `node:http` for a test, and returns its address. */
async function listen(t, server) {
  const sockets = new Set()
  server.on('connection', (socket) => sockets.add(socket.on('error', () => {})))
  server.listen(0, '127.0.0.1')
  t.after(() => {
    server.close()
    for (const socket of sockets) socket.destroy()
  })
  await once(server, 'listening')
  return `127.0.0.1:${server.address().port}`
}

/** A server that sends fixed bytes to every client, on connect or after the first request. */
const fixedReplyServer = (bytes, isFirst) =>
  net.createServer((socket) => {
    if (isFirst) socket.write(bytes, 'latin1')
    else socket.once('data', () => socket.write(bytes, 'latin1'))
  })

describe('calls fail at once and name the service if the server is not Redis:', () => {
  for (const [name, server, service] of [
    ['a web server', () => http.createServer((_, response) => response.end('hi')), 'web server'],
    ['an SSH server', () => fixedReplyServer('SSH-2.0-OpenSSH_9.2\r\n', true), 'SSH server'],
    ['a mail server', () => fixedReplyServer('220 mail.example ESMTP\r\n', true), 'mail server'],
    ['Memcached', () => fixedReplyServer('ERROR\r\n'), 'Memcached'],
    ['MySQL', () => fixedReplyServer('\x4a\0\0\0\x0a8.0.32\0', true), 'protocol'],
  ]) {
    test(name, async (t) => {
      const address = await listen(t, server())
      const locks = distLock(`redis://${address}`, LIMITS)

      for (const call of [() => locks.acquire('a'), () => locks.info()]) {
        const error = await failure(call(), AT_ONCE)

        for (const fact of ['not Redis', address, service, 'host', 'port']) {
          assert.ok(error.message.includes(fact), error.message)
        }
        assert.equal(error.code, 'ERR_LOCK_UNREACHABLE')
      }
    })
  }
})

for (const scheme of ['redis', 'rediss']) {
  test(`a silent server is distinguished from an unreachable one, with ${scheme}:`, async (t) => {
    const address = await listen(t, net.createServer())

    const error = await failure(
      distLock(`${scheme}://${address}`, SHORT_LIMITS).acquire('a'),
      SHORT_LIMITS.connectTimeout,
    )

    const { message } = error.cause
    assertLockError(error, { code: 'ERR_LOCK_UNREACHABLE', cause: 'ETIMEDOUT', resource: 'a' })
    assert.ok(message.includes(address), message)
    assert.match(message, /accept/)
    assert.equal(message.includes('TLS'), scheme === 'rediss', message)
  })

  test(`a server that closes the connection after the first request is reported as such, with ${scheme}:`, async (t) => {
    const server = net.createServer((socket) => socket.once('data', () => socket.end()))
    const address = await listen(t, server)

    const error = await failure(
      distLock(`${scheme}://${address}`, SHORT_LIMITS).acquire('a'),
      SHORT_LIMITS.connectTimeout,
    )

    assert.equal(error.code, 'ERR_LOCK_UNREACHABLE')
    assert.ok(error.message.includes(address), error.message)
    assert.match(error.message, /closed/)
  })
}

test('an authentication error includes the remedy, also from info()', async (t) => {
  const server = await startRedis(t, { password: 'right' })
  const wrong = server.url.replace('//', '//:wrong@')
  for (const [url, redisCode, remedy] of [
    [server.url, 'NOAUTH', /\(.*password.*URL.*settings.*\)$/],
    [wrong, 'WRONGPASS', /\(.*user.*password.*\)$/],
  ]) {
    const locks = distLock(url, LIMITS)
    for (const call of [() => locks.acquire('a'), () => locks.info()]) {
      const error = await failure(call(), AT_ONCE)

      assert.equal(error.redisCode, redisCode)
      assert.match(error.message, remedy)
      assert.doesNotMatch(error.message, /wrong|right/)
    }
  }
})

test('a brief non-Redis reply from a known server is treated as an outage', async (t) => {
  const redis = await startRedis(t)
  const sockets = []
  let httpReplies = 0
  const front = net.createServer((socket) => {
    sockets.push(socket)
    if (httpReplies-- > 0) return void socket.end('HTTP/1.1 400 Bad Request\r\n\r\n')
    pipeline(socket, net.connect(redis.port, '127.0.0.1'), socket, () => {})
  })
  const lock = await distLock(`redis://${await listen(t, front)}`).acquire('a')

  httpReplies = 3
  for (const socket of sockets) socket.destroy()

  assert.equal(await lock.release(), true)
})
