// @ts-check
'use strict'

// Guarantee 7 of docs/guarantees.md: changing a client's wall clock neither shortens nor prolongs a lease.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { runChild } = require('../support/child.js')
const { startRedis } = require('../support/redis.js')
const { shiftedClock, skip } = require('../support/shifted-clock.js')

/** @param {any} context */
async function holdDuringShift({ distLock, send, url, trigger }) {
  const locks = distLock(url)
  const long = await locks.acquire('long', { ttl: 600_000 })
  const short = await locks.acquire('short', { ttl: 1500 })
  const before = Date.now()
  require('node:fs').writeFileSync(trigger, '')
  const isWithinTtl = long.remaining > 0 && long.remaining <= 600_000
  const successor = await locks.acquire('short', { ttl: 600_000, timeout: 30_000 })
  send({
    hours: Math.round((Date.now() - before) / 3_600_000),
    isWithinTtl,
    states: { long: long.state, short: short.state, successor: successor.state },
  })
}

for (const hours of [24, -24]) {
  test(`leases are unaffected when the wall clock jumps by ${hours} hours`, { skip }, async (t) => {
    const { node, trigger } = shiftedClock(t, 'CLOCK_REALTIME', hours * 3600)
    const { url } = await startRedis(t)

    const { messages, errors } = await runChild(t, { url, trigger }, holdDuringShift, [], node)

    const states = { long: 'held', short: 'lost', successor: 'held' }
    assert.deepEqual(messages, [[{ hours, isWithinTtl: true, states }]], errors)
  })
}
