'use strict'

// Runs the `shutDown` block of docs/recipes.md with code in place of its comment about consumers.

const assert = require('node:assert/strict')
const http = require('node:http')
const http2 = require('node:http2')
const { test } = require('node:test')
const { exampleWith } = require('../support/blocks.js')
const { runChild } = require('../support/child.js')
const { sharedRedis } = require('../support/redis.js')

const STOP_SERVER = exampleWith('docs/recipes.md', 'server.close(')
const UPGRADE = { connection: 'upgrade', upgrade: 'websocket' }
const redis = sharedRedis()
const tooOld = !http.Server.prototype.closeAllConnections && 'needs Node 18.2'

/** Ignores the error that a client gets when the server exits. */
const quiet = (client) => client.on('error', () => {})

/** The block, with `stop` at the marked place and a time limit of `limit` milliseconds. */
function recipeWith(stop, limit) {
  return exampleWith('docs/recipes.md', 'function shutDown')
    .replace(/^ *\/\/.*consumers.*/m, stop)
    .replace('9000', limit)
}

test('a running HTTP handler can take another lock after SIGTERM', async (t) => {
  const data = { url: redis.url, recipe: recipeWith(STOP_SERVER.replace('5000', 40000), 50000) }

  const { code, messages } = await runChild(t, data, ({ distLock, send, url, recipe }) => {
    const http = require('node:http')
    const locks = distLock(url)
    const server = http.createServer(async (req, res) => {
      await locks.request('order', () => {
        process.kill(process.pid, 'SIGTERM')
        return new Promise((resolve) => process.once('SIGTERM', resolve))
      })
      send(await locks.request('invoice', () => 'sent').catch((error) => error.code))
      res.end()
    })
    new Function('locks', 'server', recipe)(locks, server)
    server.listen(0, '127.0.0.1', () => {
      http.get(`http://127.0.0.1:${server.address().port}`, { agent: false })
    })
  })

  assert.deepEqual({ code, messages }, { code: 0, messages: [['sent']] })
})

for (const [connection, protocol, event, connect] of [
  ['a response that never ends', 'http', 'request', (url) => quiet(http.get(url))],
  ['an upgraded socket', 'http', 'upgrade', (url) => quiet(http.get(url, { headers: UPGRADE }))],
  ['an open HTTP/2 stream', 'http2', 'stream', (url) => quiet(quiet(http2.connect(url)).request())],
]) {
  test(`${connection} does not prevent the release of an acquired lock`, async (t) => {
    const recipe = recipeWith(STOP_SERVER.replace('5000', 100), 50000)
    const data = { url: redis.url, recipe, protocol, event }
    const child = runChild(t, data, async ({ distLock, send, url, recipe, protocol, event }) => {
      const locks = distLock(url)
      await locks.acquire(event, { ttl: 120000 })
      const server = require(`node:${protocol}`).createServer()
      server.on(event, () => process.kill(process.pid, 'SIGTERM'))
      new Function('locks', 'server', recipe)(locks, server)
      server.listen(0, '127.0.0.1', () => send('listening', server.address().port))
    })
    const [, port] = await child.waitFor('listening')

    connect(`http://127.0.0.1:${port}`)

    const { code, errors } = await child
    assert.deepEqual({ code, errors }, { code: 0, errors: '' })
    assert.equal(await redis.command('EXISTS', `lock:${event}`), 0)
  })
}

test('a busy HTTP connection is closed before the drain', { skip: tooOld }, async (t) => {
  const data = { url: redis.url, recipe: recipeWith(STOP_SERVER.replace('5000', 100), 50000) }

  const { code, messages } = await runChild(t, data, ({ distLock, send, url, recipe }) => {
    const http = require('node:http')
    const locks = distLock(url)
    const server = http.createServer((req) =>
      locks.request('download', async () => {
        process.kill(process.pid, 'SIGTERM')
        // This request waits until the drain starts.
        await locks.request('download', () => {}).catch((error) => send(error.code))
        send(req.socket.destroyed ? 'closed' : 'open')
      }),
    )
    new Function('locks', 'server', recipe)(locks, server)
    server.listen(0, '127.0.0.1', () => {
      http.get(`http://127.0.0.1:${server.address().port}`).on('error', () => {})
    })
  })

  assert.deepEqual({ code, messages }, { code: 0, messages: [['ERR_LOCK_CLOSED'], ['closed']] })
})

test('the process exits at the time limit if a job does not end', async (t) => {
  const data = { url: redis.url, recipe: recipeWith('await job', 100) }

  const { code, errors } = await runChild(t, data, ({ distLock, waitFor, url, recipe }) => {
    const locks = distLock(url)
    const job = locks.request('report', () => {
      process.kill(process.pid, 'SIGTERM')
      return waitFor('a message that never arrives')
    })
    new Function('locks', 'job', recipe)(locks, job)
  })

  assert.deepEqual({ code, errors }, { code: 1, errors: '' })
})
