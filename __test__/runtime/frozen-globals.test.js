'use strict'

// Hosts of untrusted scripts, such as n8n, freeze every global class and its prototype. An assignment then
// throws if it would shadow an inherited property.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { runChild } = require('../support/child.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis({ args: ['--maxmemory', '100mb', '--maxmemory-policy', 'volatile-lru'] })

function freezeGlobals() {
  const names = Object.getOwnPropertyNames(globalThis).filter((name) => /^[A-Z]/.test(name))
  // All are read first, because that loads modules of Node which assign to prototypes.
  const classes = names.map((name) => globalThis[name]).filter((one) => typeof one === 'function')
  for (const Class of classes) Object.freeze(Object.freeze(Class).prototype)
}

/** Like `runChild`, but freezes the globals once the package is loaded. */
function runFrozen(t, main, data = {}, flags = ['--no-warnings']) {
  return runChild(t, data, `(here) => ((${freezeGlobals})(), (${main})(here))`, flags)
}

test('a warning has the same properties and output as without frozen globals', async (t) => {
  async function main({ distLock, send, url }) {
    const warned = new Promise((resolve) => process.once('warning', resolve))
    const keepsAlive = setInterval(() => {}, 1000)
    await (await distLock(url).acquire('a')).release()
    const warning = await warned
    clearInterval(keepsAlive)
    send({ ...warning }, warning.message, warning.stack.split('\n')[0])
  }
  const withoutPid = (text) => text.replace(/^\(node:\d+\)/, '')

  const usual = await runChild(t, { url: redis.url }, main)
  const frozen = await runFrozen(t, main, { url: redis.url }, [])

  assert.equal(frozen.code, 0, frozen.errors)
  assert.equal(frozen.messages[0][0].code, 'DIST_LOCK_EVICTION')
  assert.deepEqual(frozen.messages, usual.messages)
  assert.equal(withoutPid(frozen.errors), withoutPid(usual.errors))
})

test('a copy in another context emits a warning, whichever context is frozen', async (t) => {
  async function main({ send, isOwnFrozen }) {
    const { runInContext } = require('node:vm')
    const { context, load } = require('./__test__/support/test-context.js').createTestContext()
    const locks = load()('memory:')
    Object.freeze((isOwnFrozen ? runInContext('Error', context) : Error).prototype)
    process.on('warning', ({ code }) => send(code))
    await locks.query('a')
  }

  for (const isOwnFrozen of [true, false]) {
    const { messages, errors } = await runChild(t, { isOwnFrozen }, main)

    assert.deepEqual(messages, [['DIST_LOCK_UNKNOWN_OPTION']], errors)
  }
})

test('the signals of a lock, a multi-lock and a nested request report a loss', async (t) => {
  const { messages, errors } = await runFrozen(t, async ({ distLock, send }) => {
    const locks = distLock('memory:', { reentrant: true })
    async function revoke(name, { signal }) {
      const aborted = new Promise((resolve) => signal.addEventListener('abort', resolve))
      await Promise.all([aborted, locks.forceRelease(name)])
      send(name, signal.reason.code)
    }
    const keepsAlive = setInterval(() => {}, 1000)

    await revoke('a', await locks.acquire('a'))
    await revoke('c', await locks.acquire(['b', 'c']))
    await locks
      .request('d', () => locks.request('d', (lock) => revoke('d', lock)))
      .catch(({ name }) => send(name))
    clearInterval(keepsAlive)
  })

  const losses = ['a', 'c', 'd'].map((name) => [name, 'ERR_LOCK_LOST'])
  assert.deepEqual([messages, errors], [[...losses, ['AbortError']], ''])
})

test('lead resolves if it is stopped during a term', async (t) => {
  const { messages, errors } = await runFrozen(t, async ({ distLock, send }) => {
    const stop = new AbortController()
    await distLock('memory:').lead('a', { signal: stop.signal }, (lock) => {
      stop.abort()
      send(lock.signal.aborted)
    })
    send('resolved')
  })

  assert.deepEqual([messages, errors], [[[true], ['resolved']], ''])
})

test('lead resolves if it is stopped between terms, and clears its timer', async (t) => {
  const { messages, errors } = await runFrozen(t, async ({ distLock, send }) => {
    const { createHook } = require('node:async_hooks')
    const locks = distLock('memory:')
    const stop = new AbortController()
    // The first timer after a term is the backoff.
    let backoff
    const stopAtTimer = createHook({
      init(id, type) {
        if (type !== 'Timeout' || backoff !== undefined) return
        backoff = id
        process.nextTick(() => stop.abort())
      },
      before: (id) => id === backoff && send('the timer fired'),
    })
    await locks.lead('a', { signal: stop.signal }, async ({ signal }) => {
      const aborted = new Promise((resolve) => signal.addEventListener('abort', resolve))
      await Promise.all([aborted, locks.forceRelease('a')])
      stopAtTimer.enable()
      send('term')
    })
    send('resolved')
  })

  assert.deepEqual([messages, errors], [[['term'], ['resolved']], ''])
})
