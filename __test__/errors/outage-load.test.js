'use strict'

// An outage causes little CPU load and few connection attempts, however many callers wait.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const { runChild } = require('../support/child.js')
const { startProxy } = require('../support/proxy.js')
const { freePort, startRedis } = require('../support/redis.js')

const CALLERS = 100
const SECOND = 1000

/** Starts callers that wait for a server, and reports the CPU milliseconds used per second. */
async function waitingCallers({ distLock, send, url, sameResource, callers, second, options }) {
  const locks = distLock(url, { connectTimeout: 60000, ...options })
  for (let at = 0; at < callers; at++) {
    locks.acquire(sameResource ? 'a' : `a${at}`).catch(() => {})
    if (at % 10 === 0) locks.getAcquiredLock(`a${at}`).catch(() => {})
  }
  // Skips the first failures and the one-time startup work.
  await new Promise((resolve) => setTimeout(resolve, 300))

  const before = process.cpuUsage()
  const started = performance.now()
  send('measuring')
  await new Promise((resolve) => setTimeout(resolve, second))
  const { user, system } = process.cpuUsage(before)
  // The timer may have fired late.
  const seconds = (performance.now() - started) / second
  send('measured', (user + system) / 1000 / seconds)
  process.exit()
}

const OUTAGES = {
  'connections are refused': async () => ({ url: `redis://127.0.0.1:${await freePort()}` }),
  'every connection is closed': async (t) => {
    const proxy = await startProxy(t, { port: await freePort() })
    proxy.mode = 'hang up'
    return { url: proxy.url, proxy }
  },
  'connections are accepted but get no reply': async (t) => {
    const proxy = await startProxy(t, await startRedis(t))
    proxy.mode = 'blackhole'
    return { url: proxy.url, proxy }
  },
  'commands get no reply': async (t) => {
    const proxy = await startProxy(t, await startRedis(t))
    proxy.mode = 'swallow replies'
    return { url: proxy.url, proxy, options: { commandTimeout: 200, connectTimeout: 200 } }
  },
}

// The tests can run concurrently, because each measures its own CPU time and uses very little.
describe('while a server is unavailable', { concurrency: true }, () => {
  for (const [name, begin] of Object.entries(OUTAGES)) {
    for (const sameResource of [true, false]) {
      const which = sameResource ? 'one resource' : 'as many resources'

      test(`${name}: ${CALLERS} waiting callers of ${which} cause little load`, async (t) => {
        const { url, proxy, options } = await begin(t)
        const data = { url, sameResource, callers: CALLERS, second: SECOND, options }

        const child = runChild(t, data, waitingCallers)
        await child.waitFor('measuring')
        const before = proxy?.connections
        const started = performance.now()
        const [, milliseconds] = await child.waitFor('measured')
        const seconds = Math.max(1, (performance.now() - started) / SECOND)
        const { code, errors } = await child

        assert.equal(code, 0, errors)
        assert.ok(milliseconds < 200, `${milliseconds} ms of processor time in a second`)
        if (!proxy) return // Only a proxy can count connections.
        // About one attempt per 50 ms.
        const connections = (proxy.connections - before) / seconds
        assert.ok(connections <= 25, `${connections} connections in a second`)
      })
    }
  }
})

test('a burst of calls after an outage shares one connection', async (t) => {
  const proxy = await startProxy(t, await startRedis(t))
  const program = async ({ distLock, send, waitFor, url }) => {
    const locks = distLock(url)
    await locks.getAcquiredLock('before')
    send('connected')
    await waitFor('over')
    const calls = Array.from({ length: 500 }, (_, at) => locks.getAcquiredLock(`a${at}`))
    send('locks', (await Promise.all(calls)).length)
  }

  const child = runChild(t, { url: proxy.url }, program)
  await child.waitFor('connected')
  proxy.hangUp()
  child.send('over')
  const [, locks] = await child.waitFor('locks')

  assert.equal(locks, 500)
  assert.equal(proxy.connections, 2)
  assert.equal((await child).code, 0)
})
