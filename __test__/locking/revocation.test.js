'use strict'

// A holder that has never read its lock's state still learns of a revocation, and the lock's record
// does not outlive the lock object.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../../index.js')
const { runChild } = require('../support/child.js')
const { eventually } = require('../support/outcome.js')
const { startRedis } = require('../support/redis.js')
const { ownConnection } = require('../support/web-locks.js')

const ACQUIRES = {
  'an exclusive lock': (locks) => locks.acquire('a'),
  'a shared lock': (locks) => locks.acquire('a', { mode: 'shared' }),
  'a permit': (locks) => locks.acquire('a', { permits: 2 }),
  'a multi-lock': async (locks) => (await locks.acquire(['a', 'b'])).locks[0],
}

const REVOCATIONS = {
  forceRelease: (locks) => locks.forceRelease('a'),
  steal: (locks) => locks.request('a', { steal: true }, () => {}),
  releaseLock: (locks, id) => locks.releaseLock('a', id),
}

for (const [kind, acquire] of Object.entries(ACQUIRES)) {
  for (const [how, revoke] of Object.entries(REVOCATIONS)) {
    test(`${kind} that was never inspected is reported as lost after ${how}`, async (t) => {
      const redis = await startRedis(t)
      const holder = distLock(redis.url, { ttl: 600_000 })
      const lock = await acquire(holder)

      await revoke(distLock(redis.url, ownConnection()), lock.id)

      // Unlike `lock.state`, `stats()` starts no subscription.
      await eventually(() => holder.stats().lost === 1, 'the loss is noticed')
      assert.deepEqual([lock.state, lock.remaining, lock.signal.aborted], ['lost', 0, true])
    })
  }
}

test('garbage collection drops the record of a lock that has ended, and keeps one that is held', async (t) => {
  const redis = await startRedis(t)
  const main = async ({ distLock, send, until, url }) => {
    const engine = require('./lib/binding/engine.js')
    const { Lock } = require('./lib/operations/lock.js')
    const [locks, other] = [9001, 9002].map((connectTimeout) =>
      distLock(url, { connectTimeout, ttl: 600_000 }),
    )
    const recordState = (locker, id) =>
      engine.native.hasRecord(locker, id) ? engine.objectState(locker, id) : 'unknown'
    const stateOf = async (name) => {
      const lock = await locks.acquire(name)
      const [{ locker }, { id }] = [Lock.locationOf(lock), lock]
      return Object.assign(recordState.bind(undefined, locker.number, id), { id })
    }
    const [held, ended] = [await stateOf('held'), await stateOf('ended')]

    await other.releaseLock('ended', ended.id)

    await until(() => (globalThis.gc(), ended() === 'unknown'))
    send(held(), locks.stats().lost)
    await locks.close({ release: true })
  }

  const { messages, errors } = await runChild(t, { url: redis.url }, main, ['--expose-gc'])

  assert.deepEqual({ messages, errors }, { messages: [['held', 1]], errors: '' })
  assert.equal(await redis.command('EXISTS', 'lock:held'), 0)
})
