'use strict'

// Programs that replace or extend JavaScript's built-ins.

const assert = require('node:assert/strict')
const { beforeEach, test } = require('node:test')
const { runChild } = require('../support/child.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis()
beforeEach(() => redis.command('FLUSHALL'))

test('with Bluebird as the global Promise, extend and release return false for a revoked lock', async (t) => {
  const { messages, errors } = await runChild(
    t,
    { url: redis.url },
    async ({ distLock, send, url }) => {
      globalThis.Promise = require('bluebird')
      const locks = distLock(url)
      const both = await locks.acquire(['a', 'b'])
      await locks.forceRelease('b')
      send(await both.extend(1000), await both.release())
      await locks.close()
    },
  )

  assert.deepEqual(messages, [[false, false]], errors)
})

test('properties added to Object.prototype are not treated as options or settings', async (t) => {
  const data = { host: redis.host, port: redis.port }
  const { messages, errors } = await runChild(t, data, async ({ distLock, send, host, port }) => {
    Reflect.set(Object.prototype, 'isEmpty', () => {})
    Reflect.defineProperty(Object.prototype, 'extend', { value() {} })
    const locks = distLock({ host, port }, { ttl: 5000 })
    const behindNat = { cluster: [{ host, port }], natMap: { 'there:1': { host, port } } }
    send(
      await distLock(behindNat)
        .info()
        .catch(({ name }) => name),
    )
    const lock = await locks.acquire('a', { timeout: 1000 })
    send(await lock.release(), await locks.request('a', () => locks.query().then(() => 'done')))
    await locks.close({ release: true })
  })

  assert.deepEqual([messages, errors], [[['LockError'], [true, 'done']], ''])
})

test('with an AbortController polyfill whose listeners can throw, a loss is signalled once and calls continue', async (t) => {
  const { messages, errors } = await runChild(
    t,
    { url: redis.url },
    async ({ distLock, send, url }) => {
      globalThis.AbortController = class {
        signal = { aborted: false }
        abort() {
          this.signal.aborted = true
          this.signal.onabort?.()
        }
      }
      process.on('uncaughtException', ({ message }) => send(message))
      const locks = distLock(url)
      // A pending callback does not keep the process alive, and the steal may finish before the
      // loss is reported.
      const keepsAlive = setInterval(() => {}, 1000)
      let stealer
      const request = locks.request('a', (lock) => {
        lock.signal.onabort = () => {
          throw new Error(`aborted: ${lock.signal.aborted}`)
        }
        stealer = locks.request('a', { steal: true }, () => 'stolen')
        return new Promise(() => {})
      })
      send(await request.catch(({ name }) => name), await stealer)
      clearInterval(keepsAlive)
    },
  )

  assert.deepEqual(messages, [['aborted: true'], ['AbortError', 'stolen']], errors)
})
