'use strict'

// Somebody else listens at the address, or a server that lets nobody in: the error names the cause and what to do about it,
// at once if no other try would help.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const http = require('node:http')
const net = require('node:net')
const { pipeline } = require('node:stream')
const { describe, test } = require('node:test')
const distLock = require('../..')
const { assertLockError, failure } = require('../support/outcome.js')
const { startRedis } = require('../support/redis.js')

/** What is said at once does not wait for this. */
const LIMITS = { connectTimeout: 20000 }
const AT_ONCE = 2000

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

/** A server that says something to everybody, before or after it was asked. */
const says = (words, isFirst) =>
  net.createServer((socket) => {
    if (isFirst) socket.write(words, 'latin1')
    else socket.once('data', () => socket.write(words, 'latin1'))
  })

describe('where no Redis listens, calls fail at once and say what does:', () => {
  for (const [name, server, like] of [
    [
      'a web server',
      () => http.createServer((_, response) => response.end('hi')),
      'like a web server',
    ],
    ['an SSH server', () => says('SSH-2.0-OpenSSH_9.2\r\n', true), 'like an SSH server'],
    ['a mail server', () => says('220 mail.example ESMTP\r\n', true), 'like a mail server'],
    ['Memcached', () => says('ERROR\r\n'), 'like Memcached'],
    ['MySQL', () => says('\x4a\0\0\0\x0a8.0.32\0', true), 'in another protocol'],
  ]) {
    test(name, async (t) => {
      const address = await listen(t, server())
      const locks = distLock(`redis://${address}`, LIMITS)

      for (const call of [() => locks.acquire('a'), () => locks.info()]) {
        const error = await failure(call(), AT_ONCE)

        const reason = `${address}: it answers ${like}; check the host and the port`
        assert.equal(error.message, `this is no Redis: ${reason}`)
        assert.equal(error.code, 'ERR_LOCK_UNREACHABLE')
      }
    })
  }
})

for (const scheme of ['redis', 'rediss']) {
  test(`a server that accepts connections and says nothing is told from one that is not there, with ${scheme}:`, async (t) => {
    const address = await listen(t, net.createServer())

    const error = await failure(
      distLock(`${scheme}://${address}`, { connectTimeout: 200 }).acquire('a'),
      200,
    )

    const how = scheme === 'rediss' ? ' over TLS' : ''
    const cause = `${address}: it accepts connections, but does not answer${how}`
    assertLockError(error, { code: 'ERR_LOCK_UNREACHABLE', cause: 'ETIMEDOUT', resource: 'a' })
    assert.equal(error.cause.message, cause)
  })

  test(`a server that hangs up on who speaks is said to do so, with ${scheme}:`, async (t) => {
    const server = net.createServer((socket) => socket.once('data', () => socket.end()))
    const address = await listen(t, server)

    const error = await failure(
      distLock(`${scheme}://${address}`, { connectTimeout: 200 }).acquire('a'),
      200,
    )

    assert.equal(error.message, `cannot reach Redis: ${address}: the server hung up`)
  })
}

test('who is not let in hears what to do, from info, too', async (t) => {
  const server = await startRedis(t, { password: 'right' })
  const wrong = server.url.replace('//', '//:wrong@')
  for (const [url, redisCode, remedy] of [
    [server.url, 'NOAUTH', '(the server has a password: pass it in the URL or the settings)'],
    [wrong, 'WRONGPASS', '(check the user and the password)'],
  ]) {
    const locks = distLock(url, LIMITS)
    for (const call of [() => locks.acquire('a'), () => locks.info()]) {
      const error = await failure(call(), AT_ONCE)

      assert.equal(error.redisCode, redisCode)
      assert.ok(error.message.endsWith(remedy), error.message)
      assert.doesNotMatch(error.message, /wrong|right/)
    }
  }
})

test('where Redis has answered before, a moment of a web server is an outage like any other', async (t) => {
  const redis = await startRedis(t)
  const sockets = []
  let strangers = 0
  const front = net.createServer((socket) => {
    sockets.push(socket)
    if (strangers-- > 0) return void socket.end('HTTP/1.1 400 Bad Request\r\n\r\n')
    pipeline(socket, net.connect(redis.port, '127.0.0.1'), socket, () => {})
  })
  const lock = await distLock(`redis://${await listen(t, front)}`).acquire('a')

  strangers = 3
  for (const socket of sockets) socket.destroy()

  assert.equal(await lock.release(), true)
})
