'use strict'

// Random lock wrappers of the kind that services write around version 2. Each keeps its locks in a
// Map, may extend them on a timer, and cleans up when a release has completed.
// `SEEDS=500` runs more wrappers, and `SEED=n` repeats one.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const Redis = require('ioredis-5')
const { Random, seeds } = require('../faults/random.js')
const { startProxy } = require('../support/proxy.js')
const { range } = require('../support/queue.js')
const { sharedRedis } = require('../support/redis.js')
const { distLocks } = require('../support/versions.js')

const TTL = 600_000
const redis = sharedRedis()

/** A function that passes a result to `handle` through a promise chain, a tick, both or neither. */
function randomRoute(random) {
  const [depth, hasTick] = [random.oneOf([0, 0, 1, 2, 3, 7, 40]), random.is(0.3)]
  return (handle) => async (error, result) => {
    assert.ifError(error)
    for (let left = depth; left > 0; left--) await undefined
    if (hasTick) process.nextTick(handle, result)
    else handle(result)
  }
}

/** Runs the jobs of one wrapper, and counts what went wrong. */
async function runWrapper(locks, seed) {
  const random = new Random(seed)
  const [onGrant, onRelease, onExtension] = range(3).map(() => randomRoute(random))
  const [isById, hasTimer] = [random.is(0.5), random.is(0.6)]
  const [held, counts] = [new Map(), { released: 0, leaked: 0, falseLosses: 0 }]
  const call = (method, name, lock, ...args) =>
    isById ? locks[`${method}Lock`](name, lock.id, ...args) : lock[method](...args)

  const job = (name, duration, done) => async (lock) => {
    held.set(name, lock)
    let isFinished = false
    const checkExtension = onExtension((isHeld) => {
      if (!isHeld && !isFinished) counts.falseLosses++
    })
    const timer = hasTimer && setInterval(call, 1, 'extend', name, lock, TTL, checkExtension)
    await sleep(duration)
    // The wrapper could not release this lock. The test does, so that the other jobs run.
    if (held.get(name) !== lock) counts.leaked++
    const cleanUp = (wasHeld) => {
      clearInterval(timer)
      isFinished = true
      held.delete(name)
      if (wasHeld) counts.released++
      done()
    }
    call('release', name, lock, onRelease(cleanUp))
  }
  const jobs = range(6).map(() => {
    const [name, duration] = [`${seed}:${random.oneOf(['a', 'b'])}`, random.between(1, 4)]
    return new Promise((done) => locks.acquire(name, onGrant(job(name, duration, done))))
  })
  await Promise.all(jobs)
  // The last extensions must have their results before the client closes.
  await new Promise((resolve) => locks.getAcquiredLock('last', resolve))
  return counts
}

async function open(t, version) {
  const proxy = await startProxy(t, redis)
  proxy.delay.reply = 1
  const client = new Redis(proxy.url)
  t.after(() => client.disconnect())
  return distLocks[version](client, { ttl: TTL, retryDelay: 10, keyPrefix: version })
}

test('random wrappers for version 2 leak no lock and report no false loss in version 3', async (t) => {
  const managers = [await open(t, 'version 2'), await open(t, 'version 3')]

  for (const seed of seeds(40)) {
    const [before, now] = await Promise.all(managers.map((locks) => runWrapper(locks, seed)))

    // Version 2 has both faults if two replies happen to arrive together, so only its releases count.
    assert.equal(before.released, 6, `seed ${seed}`)
    assert.deepEqual(now, { released: 6, leaked: 0, falseLosses: 0 }, `seed ${seed}`)
  }
})
