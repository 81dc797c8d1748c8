'use strict'

// Current processes that may not publish, beside released processes.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { eventually } = require('../support/outcome.js')
const { queued, queueKey } = require('../support/queue.js')
const { sharedRedis } = require('../support/redis.js')
const { startProcess } = require('./process.js')
const { RELEASES, TODAY } = require('./versions.js')

const redis = sharedRedis({ users: { restricted: 'on >secret ~* resetchannels +@all' } })
const restrictedUrl = () => `redis://restricted:secret@${redis.host}:${redis.port}`

/** Three callers take turns until `kept.stops` is set, so that the queue is never empty. */
async function keepBusy({ locks, kept }, name) {
  const takeTurns = async () => {
    while (!kept.stops) await (await locks.acquire(name)).release()
  }
  await Promise.all([takeTurns(), takeTurns(), takeTurns()])
}

async function isQueued({ locks }, owner) {
  return (await locks.query()).pending.some((waiter) => waiter.owner === owner)
}

/** Depending on its release, a poller records itself in the queue or in the lock. */
async function wasPolled(name) {
  const inQueue = await redis.command('ZSCORE', queueKey(name), 'version-2')
  return inQueue ?? redis.command('HGET', `lock:${name}`, 'polled')
}

for (const release of RELEASES) {
  test(`a poller of ${release.name} gets a turn while queued pollers keep the lock busy`, async (t) => {
    const name = `turns:${release.name}`
    const old = startProcess(t, release, restrictedUrl())
    let [holder, next] = [TODAY, TODAY].map((version) => startProcess(t, version, restrictedUrl()))
    await holder.take(name, 'current')
    let hadTurn = false
    const turn = old.take(name, 'old', { retryDelay: 50 }).then(() => {
      hadTurn = true
      return old.release('old')
    })

    // Each release finds the other process in the queue.
    for (let round = 0; round < 10; round++) {
      const taken = next.take(name, 'current', { retryDelay: 50 })
      await eventually(() => holder.run(isQueued, 'current'), 'the other process is queued')
      // Newer releases join the queue themselves.
      const isWaiting = async () => (await wasPolled(name)) ?? holder.run(isQueued, 'old')
      await eventually(isWaiting, 'a poll arrives')
      await holder.release('current')
      await taken
      if (hadTurn) return turn
      ;[holder, next] = [next, holder]
    }

    assert.fail('every release was a handoff')
  })
}

for (const version of [...RELEASES, TODAY]) {
  test(`a poller leaves the queue, takes its turn among waiters of ${version.name}, and hands the lock back`, async (t) => {
    const other = startProcess(t, version, redis.url)
    const poller = startProcess(t, TODAY, restrictedUrl())
    const name = `poller:${version.name}`
    const first = await other.take(name, 'the holder')
    const token = poller.take(name, 'the poller', { retryDelay: 50, timeout: 20_000 })
    await other.sees(name, 'the poller')
    const busy = other.run(keepBusy, name)
    await eventually(async () => !(await other.run(isQueued, 'the poller')), 'the poller leaves')
    await queued(redis, 3, name)

    await other.release('the holder')

    assert.ok((await token) > first)
    assert.deepEqual(await redis.command('HMGET', `lock:${name}`, 'owner', 'queued'), [
      'the poller',
      '0',
    ])
    await queued(redis, 3, name)
    await other.run(({ kept }) => (kept.stops = true))
    assert.equal(await poller.release('the poller'), true)
    await busy
  })
}
