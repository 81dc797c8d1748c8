'use strict'

// Without Pub/Sub, a process's first waiter joins the queue after polling for a second.
//
// Known limits that do not affect safety:
// - If only some Cluster nodes refuse Pub/Sub, waiters on those nodes may poll without queueing.
// - Calls that wait less than a second get no turn while queued pollers keep the lock busy. Neither do
//   pollers of earlier releases on a semaphore that is continuously held.
// - A poller loses its position when a subscribed waiter joins the queue.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../..')
const { startCluster } = require('../support/cluster.js')
const { eventually } = require('../support/outcome.js')
const { queued, queueKey, recordAndRelease } = require('../support/queue.js')
const { sharedRedis } = require('../support/redis.js')
const { ownConnection } = require('../support/web-locks.js')

const NO_PUBLISH = { args: ['--rename-command', 'PUBLISH', ''] }
const redis = sharedRedis(NO_PUBLISH)

/** A manager that acts as a process of its own, and is closed when the test ends. */
function poller(t) {
  const locks = distLock(redis.url, ownConnection())
  t.after(() => locks.close())
  return locks
}

const SOURCES = {
  'one server': () => redis.url,
  'a Cluster': async (t) => (await startCluster(t, NO_PUBLISH)).source,
}

for (const [name, start] of Object.entries(SOURCES)) {
  test(`new readers do not overtake a writer on ${name}`, async (t) => {
    const source = await start(t)
    const readers = distLock(source, ownConnection())
    const read = () => readers.acquire('page', { mode: 'shared', timeout: 0 })
    const reading = await read()
    const writing = distLock(source).acquire('page')
    await eventually(async () => (await readers.query()).pending.length === 1, 'the writer queues')

    assert.equal(await read(), false)
    await reading.release()
    assert.equal(await read(), false)

    assert.equal(await (await writing).release(), true)
  })
}

test('a backlog does not overtake another process, even one with a long retryDelay', async (t) => {
  const [busy, order] = [poller(t), []]
  const held = await busy.acquire('job')
  const other = recordAndRelease(order, 'other', poller(t).acquire('job', { retryDelay: 600_000 }))
  await queued(redis, 1, 'job')
  const backlog = [1, 2].map((name) => recordAndRelease(order, name, busy.acquire('job')))

  await held.release()

  await Promise.all([other, ...backlog])
  assert.deepEqual(order, ['other', 1, 2])
})

test('an aborted poller leaves the queue', async (t) => {
  const held = await poller(t).acquire('abort')
  const controller = new AbortController()
  const locks = poller(t)
  const waiting = locks.acquire('abort', { signal: controller.signal })
  await queued(redis, 1, 'abort')

  controller.abort()
  await assert.rejects(waiting, { name: 'AbortError' })

  await held.release()
  assert.ok(await locks.acquire('abort', { timeout: 0 }))
})

test('a process that can never queue still gets barge windows', async (t) => {
  const held = await poller(t).acquire('window')
  const waiting = poller(t).acquire('window')
  await queued(redis, 1, 'window')
  await redis.command('HSET', 'lock:window', 'polled', 1)

  await held.release()

  await waiting
  assert.ok(await redis.command('ZSCORE', queueKey('window'), 'pause'), 'a window went unused')
})
