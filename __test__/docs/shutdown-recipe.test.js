'use strict'

// Runs the `shutDown` block of docs/recipes.md with code in place of its comment about consumers.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { exampleWith } = require('../support/blocks.js')
const { runChild } = require('../support/child.js')
const { sharedRedis } = require('../support/redis.js')

const STOP_SERVER = exampleWith('docs/recipes.md', 'server.close(')
const redis = sharedRedis()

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

test('a response that never ends does not prevent the release of an acquired lock', async (t) => {
  const data = { url: redis.url, recipe: recipeWith(STOP_SERVER.replace('5000', 100), 50000) }

  const { code, errors } = await runChild(t, data, async ({ distLock, url, recipe }) => {
    const http = require('node:http')
    const locks = distLock(url)
    await locks.acquire('stream')
    const server = http.createServer(() => process.kill(process.pid, 'SIGTERM'))
    new Function('locks', 'server', recipe)(locks, server)
    server.listen(0, '127.0.0.1', () => {
      http.get(`http://127.0.0.1:${server.address().port}`).on('error', () => {})
    })
  })

  assert.deepEqual({ code, errors }, { code: 0, errors: '' })
  assert.equal(await redis.command('EXISTS', 'lock:stream'), 0)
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
