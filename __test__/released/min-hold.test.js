'use strict'

// Released versions do not know `minHold`. They respect it because it is only the expiry of the key.

const assert = require('node:assert/strict')
const { beforeEach, describe, test } = require('node:test')
const { assertExpiry } = require('../support/holders.js')
const { TIMING_SLACK } = require('../support/outcome.js')
const { sharedRedis } = require('../support/redis.js')
const { startProcess } = require('./process.js')
const { RELEASES, TODAY } = require('./versions.js')

const redis = sharedRedis()

const LONG = 600_000

/** The options of a holder, and of a call that it excludes. */
const KINDS = [
  ['an exclusive lock', {}, {}],
  ['a shared lock', { mode: 'shared' }, {}],
  ['a permit', { permits: 1 }, { permits: 1 }],
]

for (const release of RELEASES) {
  describe(`a process of ${release.name}`, () => {
    let released
    let current
    beforeEach(async (t) => {
      await redis.command('FLUSHALL')
      released = startProcess(t, release, redis.url)
      current = startProcess(t, TODAY, redis.url)
      await Promise.all([released, current].map(({ run }) => run(({ locks }) => locks.info())))
    })

    for (const [kind, options, excluded] of KINDS) {
      test(`finds ${kind} busy during minHold, and gets it at its expiry`, async () => {
        const minHold = 2000
        const since = performance.now()
        const before = await current.take('a', 'job', { ...options, minHold })
        assert.equal(await current.release('job'), true)

        assert.equal(await released.take('a', 'early', { ...excluded, timeout: 0 }), false)
        assert.ok((await released.take('a', 'next', excluded)) > before)
        const elapsed = performance.now() - since
        assert.ok(
          elapsed >= minHold - 2 && elapsed < minHold + 1000 + TIMING_SLACK,
          `${elapsed} ms`,
        )
      })

      test(`hands off ${kind} to a waiter with minHold, which then has that TTL`, async () => {
        await released.take('a', 'holder', excluded)
        const waiting = current.take('a', 'job', { ...options, minHold: LONG, ttl: 1000 })
        await released.sees('a', 'job')
        const since = performance.now()
        await released.release('holder')
        await waiting

        await assertExpiry(redis.command('PTTL', 'lock:a'), LONG, since)
        assert.equal(await current.release('job'), true)
        await assertExpiry(redis.command('PTTL', 'lock:a'), LONG, since)
      })
    }

    test('keeps its queue position during minHold', async () => {
      const since = performance.now()
      await current.take('a', 'job', { minHold: 3000 })
      const first = released.take('a', 'first')
      await current.sees('a', 'first')
      const second = current.take('a', 'second')
      await released.sees('a', 'second')
      await current.release('job')

      const token = await first
      assert.ok(performance.now() - since >= 2998)
      await released.release('first')
      assert.ok((await second) > token)
    })

    test('uses the other permits without ending the one that is kept', async () => {
      const permit = { permits: 2, timeout: 0 }
      await current.take('a', 'job', { ...permit, minHold: LONG })
      await current.release('job')

      for (const owner of ['first', 'second']) {
        assert.ok(await released.take('a', owner, permit))
        assert.equal(await released.take('a', 'too many', permit), false)
        await released.release(owner)
      }
    })

    test('can force-release a lock that is kept', async () => {
      await current.take('a', 'job', { minHold: LONG })
      await current.release('job')
      assert.equal(await released.run(({ locks }) => locks.forceRelease('a')), true)
      assert.ok(await current.take('a', 'next', { timeout: 0 }))
    })
  })
}
