'use strict'

// TLS connections that are split, cut or closed.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { test } = require('node:test')
const { setImmediate: turn } = require('node:timers/promises')
const distLock = require('../../index.js')
const { certificates } = require('../support/certificates.js')
const { runChild } = require('../support/child.js')
const { startProxy } = require('../support/proxy.js')
const { startRedis } = require('../support/redis.js')

for (const version of ['TLSv1.2', 'TLSv1.3']) {
  const start = (t) => startRedis(t, { tls: true, args: ['--tls-protocols', version] })
  const settings = (port) => ({ host: '127.0.0.1', port, tls: { ca: certificates().ca.cert } })

  test(`over ${version}, locking survives fragmented records and a disconnect at any point`, async (t) => {
    const redis = await start(t)
    const proxy = await startProxy(t, { port: redis.tlsPort })
    proxy.piece = 29
    const locks = distLock(settings(proxy.port))
    await locks.getAcquiredLock('before')
    for (let pieces = 0; pieces < 12; pieces++) {
      const replied = once(proxy, 'reply')

      const acquired = locks.acquire('a')
      await replied
      for (let left = pieces; left > 0; left--) await turn()
      proxy.hangUp()

      assert.equal(await (await acquired).release(), true, `after ${pieces} pieces`)
    }
  })

  test(`over ${version}, a release before a long computation arrives even if the server closed the connection`, async (t) => {
    const redis = await start(t)
    const data = settings(redis.tlsPort)
    const child = runChild(t, data, async ({ distLock, send, ...settings }) => {
      const lock = await distLock(settings).acquire('a', { ttl: 60000 })
      send('holds')
      // Blocks the event loop while the server closes the connection.
      require('node:fs').readSync(0, Buffer.alloc(1))
      lock.release()
      await new Promise(process.nextTick)
      for (;;);
    })
    await child.waitFor('holds')
    await redis.command('CLIENT', 'KILL', 'TYPE', 'normal')

    child.send('release')

    assert.ok(await distLock(redis.url).acquire('a', { timeout: 5000 }))
  })
}
