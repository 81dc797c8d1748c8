'use strict'

// All threads of a process share each named `memory:` backend.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../../index.js')
const { runChild } = require('../support/child.js')

/** Returns whether a worker can acquire a lock that the main thread holds. */
async function acquiredInThread(t, mine, its) {
  const program = async ({ distLock, thread, send, mine, its }) => {
    const lock = await distLock(mine).acquire('a')
    const worker = thread({ its }, async ({ distLock, send, its }) => {
      send('acquired', Boolean(await distLock(its).acquire('a', { timeout: 1000 })))
    })
    const [, acquired] = await worker.waitFor('acquired')
    send('acquired', acquired, await lock.release())
  }
  const { messages, code, errors } = await runChild(t, { mine, its }, program)
  assert.equal(code, 0, errors)
  const [, acquired, released] = messages[0]
  assert.equal(released, true)
  return acquired
}

for (const source of ['memory:', 'memory:name']) {
  test(`${source} is shared by all threads of a process`, async (t) => {
    assert.equal(await acquiredInThread(t, source, source), false)
  })
}

test('memory: backends with different names are independent', async (t) => {
  assert.equal(await acquiredInThread(t, 'memory:one', 'memory:another'), true)
  assert.equal(await acquiredInThread(t, 'memory:', 'memory:name'), true)
})

test('memory: is not shared by two processes', async (t) => {
  const program = async ({ distLock, send }) => {
    send('acquired', Boolean(await distLock('memory:').acquire('a', { timeout: 1000 })))
  }
  const lock = await distLock('memory:').acquire('a')

  const { messages } = await runChild(t, {}, program)

  assert.deepEqual(messages, [['acquired', true]])
  assert.equal(await lock.release(), true)
})

test('a lock released by one thread is acquired by a waiter of another', async (t) => {
  const program = async ({ distLock, thread, send }) => {
    const lock = await distLock('memory:').acquire('a')
    const worker = thread({}, async ({ distLock, send }) => {
      const waiting = distLock('memory:').acquire('a')
      send('waits')
      send('acquired', Boolean(await waiting))
    })
    await worker.waitFor('waits')
    await lock.release()
    send(...(await worker.waitFor('acquired')))
  }

  const { messages, code } = await runChild(t, {}, program)

  assert.deepEqual([messages, code], [[['acquired', true]], 0])
})

test('a lock in memory: can be released in another thread by its id', async (t) => {
  const program = async ({ distLock, thread, send }) => {
    const lock = await distLock('memory:').acquire('a')
    const worker = thread({ id: lock.id }, async ({ distLock, send, id }) => {
      send('released', await distLock('memory:').releaseLock('a', id))
    })
    send(...(await worker.waitFor('released')), await lock.release())
  }

  const { messages } = await runChild(t, {}, program)

  assert.deepEqual(messages, [['released', true, false]])
})

test('a waiter for memory: whose thread is terminated never keeps the lock', async (t) => {
  const program = async ({ distLock, thread, send, until }) => {
    const locks = distLock('memory:')
    for (let round = 0; round < 5; round++) {
      const lock = await locks.acquire('a', { timeout: 5000 })
      const worker = thread({}, ({ distLock, send }) => {
        for (let at = 0; at < 50; at++) distLock('memory:').acquire('a')
        send('waits')
      })
      await worker.waitFor('waits')
      const released = lock.release()
      await worker.terminate()
      await released
      await until(async () => !(await locks.getAcquiredLock('a')), 'free')
    }
    send('free')
  }

  const { messages, code, signal } = await runChild(t, {}, program)

  assert.deepEqual([messages, code, signal], [[['free']], 0, null])
})

test('a lock in memory: outlives the thread that acquired it, until its TTL ends', async (t) => {
  const program = async ({ distLock, thread, send }) => {
    const worker = thread({}, async ({ distLock, send }) => {
      await distLock('memory:').acquire('a', { ttl: 4000 })
      send('acquired')
    })
    await worker.waitFor('acquired')
    await worker.terminate()

    const locks = distLock('memory:')
    send('at once', Boolean(await locks.acquire('a', { timeout: 1000 })))
    send('later', Boolean(await locks.acquire('a', { timeout: 20000 })))
  }

  const { messages } = await runChild(t, {}, program)

  assert.deepEqual(messages, [
    ['at once', false],
    ['later', true],
  ])
})
