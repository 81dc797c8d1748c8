'use strict'

// The Web Locks API in one process: aborting a request, and closing its manager.

const assert = require('node:assert/strict')
const { getEventListeners } = require('node:events')
const { test } = require('node:test')
const distLock = require('../..')
const { eventually } = require('../support/outcome.js')
const { startRedis } = require('../support/redis.js')
const { onRedis, hold, isFree } = require('../support/web-locks.js')

onRedis(({ open, openTwo }) => {
  test('an abort ends the wait at once, with its reason', async () => {
    const locks = open()
    const first = await hold(locks, 'a')
    const controller = new AbortController()
    const { signal } = controller
    const waits = locks.request('a', { signal }, assert.fail)
    const next = locks.request('a', () => 'next')
    assert.equal((await locks.query()).pending.length, 2)
    let outcome
    waits.catch((error) => (outcome = error))

    controller.abort('reason')
    for (let turn = 0; turn < 10; turn++) await undefined

    assert.equal(outcome, 'reason')
    assert.equal((await locks.query()).pending.length, 1)
    await assert.rejects(locks.request('a', { signal }, assert.fail), (error) => error === 'reason')
    first.open()
    assert.equal(await next, 'next')
  })

  test('an abort between grant and callback rolls back the lock, and one during the callback is ignored', async () => {
    const locks = open()
    for (let round = 0; round < 20; round++) {
      const controller = new AbortController()
      // Both are granted in one batch, and the abort comes between the grant and the callback.
      const other = locks.acquire('b').then((lock) => {
        controller.abort('crossed')
        return lock.release()
      })
      const request = locks.request('a', { signal: controller.signal }, assert.fail)

      await assert.rejects(request, (error) => error === 'crossed')
      assert.equal(await other, true)
      await eventually(() => isFree(locks, 'a'), 'rolled back')
    }
    const controller = new AbortController()
    const during = locks.request('a', { signal: controller.signal }, async () => {
      controller.abort()
      return 'done'
    })
    assert.equal(await during, 'done')
  })

  test('the next ifAvailable request succeeds after an abort at any moment', async () => {
    const locks = open()
    for (let round = 0; round < 100; round++) {
      const controller = new AbortController()
      const aborted = locks.request('a', { signal: controller.signal }, () => {})
      for (let turns = round % 4; turns > 0; turns--) await undefined
      controller.abort()
      await aborted.catch(() => {})

      const isGranted = await locks.request('a', { ifAvailable: true }, (lock) => lock !== null)

      assert.ok(isGranted, `round ${round}`)
    }
  })

  for (const [what, end] of [
    ['aborted', (controller) => controller.abort()],
    ['ended by close()', (_, locks) => locks.close()],
  ]) {
    test(`a lock granted to a request that is ${what} is available to the next request`, async () => {
      const [locks, other] = openTwo()
      await Promise.all([locks.query(), other.query()])
      const controller = new AbortController()
      const { signal } = controller
      let next

      // Both are granted in one batch, and the first callback runs before the second.
      const first = locks.request('a', () => {
        end(controller, locks)
        next = other.request('b', { ifAvailable: true }, (lock) => lock !== null)
      })
      const second = locks.request('b', { signal }, assert.fail)

      await assert.rejects(second, (error) => !(error instanceof assert.AssertionError))
      await first.catch(() => {})
      assert.equal(await next, true)
    })
  }

  test('query does not list an aborted request', async () => {
    const [locks, others] = openTwo()
    const first = await hold(others, 'a')
    for (let round = 0; round < 150; round++) {
      const controller = new AbortController()
      const aborted = locks.request('a', { signal: controller.signal }, assert.fail)
      await new Promise(setImmediate)
      controller.abort('reason')
      await assert.rejects(aborted, (error) => error === 'reason')

      const { pending } = await locks.query()

      assert.deepEqual(pending, [], `round ${round}`)
    }
    first.open()
  })

  test('an aborted request no longer counts as waiting', async () => {
    const locks = open()
    const first = await hold(locks, 'a')
    const controller = new AbortController()
    const aborted = locks.request('a', { signal: controller.signal }, assert.fail)
    await locks.query()

    controller.abort()
    await assert.rejects(aborted)

    const { waiting } = locks.stats()
    first.open()
    assert.equal(waiting, 0)
  })

  test('one signal can abort many requests without a warning or a leaked listener', async () => {
    const locks = open()
    const warnings = []
    const warn = (warning) => warnings.push(warning.name)
    process.on('warning', warn)
    const controller = new AbortController()
    const { signal } = controller
    const first = await hold(locks, 'a')

    const served = Array.from({ length: 20 }, (_, at) =>
      locks.request(`${at}`, { signal }, () => at),
    )
    const waiting = Array.from({ length: 20 }, () => locks.request('a', { signal }, assert.fail))
    assert.equal((await Promise.all(served)).length, 20)
    assert.equal(getEventListeners(signal, 'abort').length, 1)
    controller.abort()

    const outcomes = await Promise.allSettled(waiting)
    assert.ok(outcomes.every(({ reason }) => reason === signal.reason))
    assert.equal(getEventListeners(signal, 'abort').length, 0)
    first.open()
    await first.done
    await new Promise(setImmediate)
    process.off('warning', warn)
    assert.deepEqual(warnings, [])
  })

  test('close({ release: true }) rejects waiting and running requests', async () => {
    const locks = open()
    const isClosed = { code: 'ERR_LOCK_CLOSED' }
    const { clientId } = locks
    const first = await hold(locks, 'a')
    const waiting = locks.request('a', assert.fail)
    const ended = assert.rejects(first.done, isClosed)

    await Promise.all([assert.rejects(waiting, isClosed), locks.close({ release: true })])

    await ended
    await assert.rejects(locks.request('a', assert.fail), isClosed)
    await assert.rejects(locks.query(), isClosed)
    assert.equal(locks.clientId, clientId)
  })

  test('a request whose callback ends during close({ release: true }) rejects as closed, not as stolen', async () => {
    const locks = open()
    let closing

    const done = locks.request('a', () => void (closing = locks.close({ release: true })))

    await assert.rejects(done, { code: 'ERR_LOCK_CLOSED' })
    await closing
  })

  test('the signal of a request fires when other code releases its lock', async () => {
    const releases = [
      async (locks) => (await locks.getAcquiredLock('a')).release(),
      (locks) => locks.close({ release: true }),
    ]
    for (const release of releases) {
      const locks = open()
      const { lock, done } = await hold(locks, 'a')
      const rejected = assert.rejects(done)
      const { signal } = lock

      await release(locks)

      assert.equal(lock.signal, signal)
      assert.equal(signal.aborted, true)
      assert.equal(signal.reason.code, 'ERR_LOCK_LOST')
      await rejected
    }
  })

  test('a request whose callback ends after close() resolves with its result and releases the lock', async () => {
    const [locks, other] = openTwo()
    const first = await hold(locks, 'a')
    await locks.close()
    assert.equal(await isFree(other, 'a'), false)

    first.open('done')

    assert.equal(await first.done, 'done')
    assert.equal(await isFree(other, 'a'), true)
  })

  test('a grant is rolled back if its request is aborted and the manager closed on arrival', async () => {
    const [locks, other] = openTwo()
    await locks.request('a', () => {})
    const controller = new AbortController()

    const request = locks.request('a', { signal: controller.signal }, assert.fail)
    // Both calls complete in one batch.
    locks.getAcquiredLock('b', () => {
      controller.abort('crossed')
      locks.close()
    })

    await assert.rejects(request, (error) => error === 'crossed')
    await eventually(() => isFree(other, 'a'), 'rolled back')
  })
})

test('a loss detected only by the release also aborts the signal', async (t) => {
  const server = await startRedis(t)
  let held
  const request = distLock(server.url).request('a', (lock) => {
    held = lock
    return server.command('DEL', 'lock:a')
  })

  await assert.rejects(request, { name: 'AbortError' })

  assert.deepEqual([held.signal.aborted, held.state], [true, 'lost'])
})

test('a loss detected only by the release takes precedence over the error of the callback', async (t) => {
  const redis = await startRedis(t)
  const fails = async () => {
    await redis.command('DEL', 'lock:failed')
    throw new Error('because of the next holder')
  }

  await assert.rejects(distLock(redis.url).request('failed', fails), { name: 'AbortError' })
})
