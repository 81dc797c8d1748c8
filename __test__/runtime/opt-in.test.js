'use strict'

// A program pays nothing for reentrancy, minHold, maxStall and the long-wait warning unless it uses
// them.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { runChild } = require('../support/child.js')
const { managerFor } = require('../support/manager.js')
const { startRedis } = require('../support/redis.js')

/** Runs `work(locks, other)` in a process, and reports AsyncLocalStorage use and timer delays. */
async function costOf(t, options, work) {
  const measure = async ({ distLock, send, options }, work) => {
    const hooks = require('node:async_hooks')
    const cost = { usesStorage: false, timers: [] }
    const { prototype } = hooks.AsyncLocalStorage
    for (const name of ['run', 'enterWith', 'getStore']) {
      const original = prototype[name]
      prototype[name] = function (...args) {
        cost.usesStorage = true
        return original.apply(this, args)
      }
    }
    const init = (_id, type, _trigger, timer) => {
      if (type === 'Timeout') cost.timers.push(timer._idleTimeout)
    }
    hooks.createHook({ init }).enable()
    await work(distLock('memory:', options), distLock('memory:'))
    send('cost', cost)
  }
  const child = runChild(t, { options }, `(here) => (${measure})(here, ${work})`)
  return (await child.waitFor('cost'))[1]
}

async function uncontended(locks) {
  await locks.request('a', () => locks.request('b', async () => {}))
  await locks.request('a', () => {})
  await locks.close({ release: true })
}

test('plain requests use no AsyncLocalStorage and no timer', async (t) => {
  assert.deepEqual(await costOf(t, {}, uncontended), { usesStorage: false, timers: [] })
})

test('a reentrant manager uses AsyncLocalStorage, and no timer', async (t) => {
  const cost = await costOf(t, { reentrant: true }, uncontended)
  assert.deepEqual(cost, { usesStorage: true, timers: [] })
})

test('acquire uses no AsyncLocalStorage, and only the timer that registers finalizers', async (t) => {
  const cost = await costOf(t, {}, async (locks) => {
    const acquire = async () => (await locks.acquire('a', { autoExtend: true })).release()
    await Promise.all([acquire(), acquire()])
  })
  assert.equal(cost.usesStorage, false)
  assert.deepEqual(new Set(cost.timers), new Set([100]))
})

test('a request that waits behind another manager creates no timer', async (t) => {
  const cost = await costOf(t, {}, (locks, other) =>
    Promise.all([other, locks].map((manager) => manager.request('a', async () => {}))),
  )
  assert.deepEqual(cost.timers, [])
})

test('shared requests that are granted without waiting create no timer', async (t) => {
  const cost = await costOf(t, {}, (locks) =>
    Promise.all([1, 2].map(() => locks.request('a', { mode: 'shared' }, async () => {}))),
  )
  assert.deepEqual(cost.timers, [])
})

test('requests behind their own manager share a timer that can warn within a minute', async (t) => {
  const { timers } = await costOf(t, { ttl: 3_600_000 }, (locks) =>
    Promise.all([1, 2, 3].map(() => locks.request('a', async () => {}))),
  )
  assert.equal(timers.length, 1)
  // The warning comes at the fourth check at the latest.
  assert.ok(4 * timers[0] <= 60_000, `${timers[0]} ms`)
})

test('a lock takes two commands, with or without the options', async (t) => {
  const redis = await startRedis(t)
  const plain = managerFor(t, redis.url)
  const configured = managerFor(t, redis.url, { reentrant: true, maxStall: 1000 })
  const calls = {
    acquire: async (name) => (await plain.acquire(name)).release(),
    request: (name) => plain.request(name, () => {}),
    minHold: (name) => plain.request(name, { minHold: 600_000 }, () => {}),
    nested: (name) => configured.request(name, () => configured.request(name, () => {})),
  }
  for (const [name, call] of Object.entries(calls)) {
    // The first call connects and loads the scripts.
    await call(`${name} 1`)
    const monitor = await redis.monitor()
    await call(`${name} 2`)
    const sent = (await monitor.lines()).filter((line) => /127\.0\.0\.1:\d+\]/.test(line))
    monitor.stop()
    assert.equal(sent.length, 2, sent.join('\n'))
  }
})
