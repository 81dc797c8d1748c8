'use strict'

// Development servers and test runners load the package repeatedly in one process.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { runChild } = require('../support/child.js')

const run = (t, program) => runChild(t, {}, program, ['--expose-gc'])

test('reloading the package returns the same export, error classes and locks', async (t) => {
  const { messages, errors } = await run(t, async ({ distLock, send }) => {
    const lock = await distLock('memory:').acquire('a')

    for (const file of Object.keys(require.cache)) delete require.cache[file]
    const again = require('./index.js')

    const isHeld = (await again('memory:').acquire('a', { timeout: 0 })) === false
    send(again === distLock, again.LockError === distLock.LockError, isHeld, await lock.release())
  })

  assert.deepEqual(messages, [[true, true, true, true]], errors)
})

test('300 reloads do not leak memory', async (t) => {
  const { messages, errors } = await run(t, async ({ send }) => {
    const { children } = module
    const size = async () => {
      for (let turn = 0; turn < 3; turn++) {
        global.gc()
        await new Promise(setImmediate)
      }
      const { heapUsed, external } = process.memoryUsage()
      return heapUsed + external
    }
    const use = async (loads) => {
      for (let load = 0; load < loads; load++) {
        for (const file of Object.keys(require.cache)) delete require.cache[file]
        // Otherwise this module would retain every reloaded one.
        children.length = 0
        const lock = await require('./index.js')('memory:').acquire('a')
        await lock.release()
      }
    }
    await use(50)
    const before = await size()
    await use(300)
    send((await size()) - before)
  })

  const [[grown]] = messages
  // A leaked copy would take more than 100 kB.
  assert.ok(grown < 3e6, `it has grown by ${grown} bytes${errors}`)
})

test('an upgraded package loads as a new copy that shares locks with the old one', async (t) => {
  const { messages, errors } = await run(t, async ({ distLock, send }) => {
    const lock = await distLock('memory:').acquire('a')

    for (const file of Object.keys(require.cache)) delete require.cache[file]
    // The test reuses the same addon.
    require('./lib/binding/native.js')
    require('./package.json').version = '99.0.0'
    const upgraded = require('./index.js')

    const isHeld = (await upgraded('memory:').acquire('a', { timeout: 0 })) === false
    send(upgraded === distLock, isHeld, await lock.release())
  })

  assert.deepEqual(messages, [[false, true, true]], errors)
})

test('a waiter in an unreferenced copy of the package is served', async (t) => {
  const { messages, errors } = await run(t, async ({ distLock, send }) => {
    const lock = await distLock('memory:').acquire('a')
    const { createTestContext } = require('./__test__/support/test-context.js')
    const waitElsewhere = () => {
      const locks = createTestContext().load()('memory:')
      locks.acquire('a').then(() => send('served'))
    }
    waitElsewhere()
    for (let turn = 0; turn < 10; turn++) {
      await new Promise(setImmediate)
      global.gc()
    }

    await lock.release()
  })

  assert.deepEqual(messages, [['served']], errors)
})
