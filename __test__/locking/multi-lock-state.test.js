'use strict'

// `signal`, `state` and `remaining` of a long list. These tests block the event loop.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const engine = require('../../lib/binding/engine.js')
const { block, twoManagers } = require('../support/holders.js')
const { assertLost } = require('../support/outcome.js')
const { sharedRedis } = require('../support/redis.js')
const { hold } = require('../support/web-locks.js')

const redis = sharedRedis()
const NAMES = Array.from({ length: 100 }, (_, number) => `row:${number}`)
const read = ({ signal, state, remaining }) => [signal.aborted, state, remaining > 0]
const [HELD, LOST] = [
  [false, 'held', true],
  [true, 'lost', false],
]

async function requestAll(t, locks, options) {
  const { lock, open } = await hold(locks, NAMES, options)
  t.after(open)
  return lock
}

for (const [title, take] of [
  ['acquire', (_, locks, options) => locks.acquire(NAMES, { autoExtend: true, ...options })],
  ['request', requestAll],
  ['inTurn', (t, locks, options) => requestAll(t, locks, { inTurn: true, ...options })],
]) {
  describe(`a list from ${title}`, () => {
    test('reads only a few of its leases', async (t) => {
      const list = await take(t, twoManagers(t, redis).locks)
      read(list)
      const spies = ['objectState', 'remaining'].map((name) => t.mock.method(engine.native, name))

      assert.deepEqual(read(list), HELD)

      for (const { mock } of spies) assert.ok(mock.callCount() > 0 && mock.callCount() < 10)
    })

    test('shows an expiry right after a blocked event loop', async (t) => {
      const list = await take(t, twoManagers(t, redis).locks, { maxHold: 1500 })
      read(list)
      block(1600)
      assert.deepEqual(read(list), LOST)
    })

    test('shows a revocation while the event loop is blocked', async (t) => {
      const { locks, other } = twoManagers(t, redis)
      const list = await take(t, locks, { ttl: 600_000 })
      assert.deepEqual(read(list), HELD)

      const revoked = other.forceRelease('row:57')
      await new Promise(process.nextTick)
      for (let left = 1000; left > 0 && list.state === 'held'; left--) block(10)

      assert.deepEqual(read(list), LOST)
      assertLost(list.signal.reason, 'row:57')
      await revoked
    })

    test("shows a member's shorter extend while the event loop is blocked", async (t) => {
      const list = await take(t, twoManagers(t, redis).locks, { ttl: 600_000 })
      assert.ok(list.remaining > 60_000)

      const extended = list.locks[57].extend(60_000)
      for (let left = 1000; left > 0 && list.remaining > 60_000; left--) block(10)

      assert.ok(list.remaining <= 60_000)
      await extended
    })
  })
}

test('a list is released with one member, and lost if another one is then lost', async (t) => {
  const { locks } = twoManagers(t, redis)
  const list = await locks.acquire(NAMES)
  assert.deepEqual(read(list), HELD)
  await list.locks[57].release()
  assert.deepEqual(read(list), [false, 'released', false])
  await locks.forceRelease('row:75')
  assert.deepEqual(read(list), LOST)
})
