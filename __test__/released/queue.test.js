'use strict'

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { eventually } = require('../support/outcome.js')
const { sharedRedis } = require('../support/redis.js')
const { startProcess } = require('./process.js')
const { PAIRS, RELEASES, TODAY } = require('./versions.js')

const redis = sharedRedis()

for (const release of RELEASES) {
  test(`waiters of ${release.name} and of the current version get the lock in FIFO order`, async (t) => {
    const versions = [release, TODAY, release, TODAY]
    const processes = versions.map((version) => startProcess(t, version, redis.url))
    const name = `order:${release.name}`
    const served = []
    const tokens = [await processes[0].take(name, 'the holder')]

    // Two waiters per process.
    const waiters = [...processes, ...processes].map((process, index) => ({
      process,
      owner: `waiter ${index}`,
    }))
    for (const { process, owner } of waiters) {
      process.take(name, owner).then((token) => {
        served.push(owner)
        tokens.push(token)
      })
      await processes[1].sees(name, owner)
    }
    let holder = { process: processes[0], owner: 'the holder' }
    for (const [index, next] of waiters.entries()) {
      assert.equal(await holder.process.release(holder.owner), true)
      assert.equal(await redis.command('HGET', `lock:${name}`, 'owner'), next.owner)
      await eventually(() => served.length > index, `${next.owner} receives the grant`)
      holder = next
    }

    assert.deepEqual(
      served,
      waiters.map(({ owner }) => owner),
    )
    assert.deepEqual(
      tokens,
      [...new Set(tokens)].sort((a, b) => a - b),
    )
  })
}

for (const [one, other] of PAIRS) {
  const pair = `${one.name} and ${other.name}`

  test(`a killed waiter of ${one.name} does not block waiters of ${other.name}`, async (t) => {
    const [holder, killed, waiter] = [other, one, other].map((version) =>
      startProcess(t, version, redis.url),
    )
    const name = `killed: ${pair}`
    await holder.take(name, 'the holder')
    killed.take(name, 'killed').catch(() => {})
    await holder.sees(name, 'killed')
    const token = waiter.take(name, 'the next')
    await holder.sees(name, 'the next')

    await killed.kill()
    const released = performance.now()
    await holder.release('the holder')
    await token

    // Far below the 30 seconds for which the killed waiter would have held the lock.
    const elapsed = performance.now() - released
    assert.ok(elapsed < 10000, `it took ${elapsed} ms`)
  })

  test(`a waiter of ${other.name} gets the lock of a killed holder of ${one.name}`, async (t) => {
    const [holder, waiter] = [one, other].map((version) => startProcess(t, version, redis.url))
    const name = `followed: ${pair}`
    const before = await holder.take(name, 'the holder', { ttl: 1500, autoExtend: true })
    const taking = waiter.take(name, 'the next')
    await waiter.sees(name, 'the next')

    await holder.kill()

    assert.ok((await taking) > before)
  })
}
