'use strict'

// Handoffs within one process must starve neither its timers nor the processes that poll for the lock.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const { promisify } = require('node:util')
const Redis = require('ioredis-5')
const version2 = require('dist-lock-2')
const { runChild } = require('../support/child.js')
const { block } = require('../support/holders.js')
const { managerFor } = require('../support/manager.js')
const { queued, range } = require('../support/queue.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const redis = sharedRedis()

/** The ways to run synchronous `work` under a lock, and to call `done` after the release. */
const STYLES = {
  callbacks: (locks, name, work, done) =>
    locks.acquire(name, (_, lock) => {
      work()
      lock.release(done)
    }),
  await: async (locks, name, work, done) => {
    const lock = await locks.acquire(name)
    work()
    await lock.release()
    done()
  },
  request: (locks, name, work, done) => locks.request(name, work).then(done),
}

for (const [style, runJob] of Object.entries(STYLES)) {
  test(`a turn of the event loop has at most one holder per name, with ${style}`, async (t) => {
    const locks = managerFor(t, redis.url)
    const names = range(8).map((at) => `${style} ${at}`)
    const firstHolders = await Promise.all(names.map((name) => locks.acquire(name)))
    let [inTurn, most] = [[], 0]
    let immediate = setImmediate(function startTurn() {
      inTurn = []
      immediate = setImmediate(startTurn)
    })
    t.after(() => clearImmediate(immediate))
    const job = (name) => {
      const work = () => {
        inTurn.push(name)
        most = Math.max(most, inTurn.filter((one) => one === name).length)
        block(5)
      }
      return new Promise((resolve) => runJob(locks, name, work, resolve))
    }
    const jobs = range(10).flatMap(() => names.map(job))
    for (const name of names) await queued(redis, 10, name)

    // Separate ticks make the results of releases alternate with grants.
    for (const lock of firstHolders) {
      lock.release()
      await new Promise(process.nextTick)
      block(5)
    }
    await Promise.all(jobs)

    assert.equal(most, 1)
  })
}

/** Each resolves with the source for the busy process, and a manager that polls the same servers. */
const POLLERS = {
  async 'version 2'(t) {
    const client = new Redis(redis.url)
    t.after(() => client.disconnect())
    return [redis.url, version2(client)]
  },
  async Redlock(t) {
    const urls = await Promise.all(range(3).map(async () => (await startRedis(t)).url))
    return [urls, managerFor(t, urls, { nodeTimeout: 5000 })]
  },
}

/** A main program, in which two workers take one lock in turns until the process is killed. */
function twoWorkers({ distLock, send, source, name }, runJob) {
  const locks = distLock(source, { nodeTimeout: 5000 })
  let jobs = 0
  const work = () => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2)
    if (++jobs === 100) send('busy')
  }
  const next = () => runJob(locks, name, work, next)
  next()
  next()
}

describe('two workers that loop on one lock', { concurrency: 3 }, () => {
  for (const [poller, start] of Object.entries(POLLERS)) {
    for (const [style, runJob] of Object.entries(STYLES)) {
      test(`let a ${poller} process have it, with ${style}`, async (t) => {
        const [name, [source, locks]] = [`loop ${style}`, await start(t)]
        const child = runChild(t, { source, name }, `(here) => (${twoWorkers})(here, ${runJob})`)
        await child.waitFor('busy')

        const served = promisify(locks.acquire)(name).then(() => 'served')

        assert.equal(await Promise.race([served, child]), 'served')
      })
    }
  }
})
