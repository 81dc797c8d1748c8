'use strict'

// Application tests replace the clock and the timers with fakes that advance only on request.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { runChild } = require('../support/child.js')
const { startRedis } = require('../support/redis.js')

/** A main program that runs `work` under fake timers and sends its result. */
const underFakeTimers = (work) => `async ({ distLock, send }) => {
  const { nextTick } = process
  const keepsAlive = setInterval(() => {}, 1000)
  const never = () => ({ unref() {} })
  process.nextTick = never
  Object.assign(globalThis, { setImmediate: never, setInterval: never, setTimeout: never })
  globalThis.performance = { now: () => 0 }
  const result = await (${work})(distLock('memory:'))
  process.nextTick = nextTick
  clearInterval(keepsAlive)
  send(result)
}`

test('calls complete under fake timers', async (t) => {
  const main = underFakeTimers(async (locks) => {
    const lock = await locks.acquire('a')
    const both = await locks.acquire(['b', 'c'], { inTurn: true })
    return {
      taken: await locks.acquire('a', { timeout: 10 }),
      aborted: await locks.acquire('d', { signal: AbortSignal.abort('aborted') }).catch(String),
      called: await new Promise((resolve) => both.release((...outcome) => resolve(outcome))),
      released: await lock.release(),
    }
  })

  const { messages, errors } = await runChild(t, {}, main)

  const expected = { taken: false, aborted: 'aborted', called: [null, true], released: true }
  assert.deepEqual(messages, [[expected]], errors)
})

test('calls complete with browser timers, as under Jest with jsdom', async (t) => {
  const main = async ({ send }) => {
    delete globalThis.setImmediate
    Object.assign(globalThis, { setInterval: () => 1, setTimeout: () => 1 })
    for (const file of Object.keys(require.cache)) delete require.cache[file]
    // Not index.js, which would return the previously loaded copy.
    const locks = require('./lib/api/dist-lock.js')('memory:')
    send(await locks.request('a', ({ name }) => name))
  }

  const { messages, errors } = await runChild(t, {}, main)

  assert.deepEqual(messages, [['a']], errors)
})

test('calls complete if the package is loaded under the fake timers of Jest or Node', async (t) => {
  const main = async ({ send }) => {
    // Jest gives the modules of a test file a `process` of their own.
    globalThis.processOfTest = Object.create(process, { nextTick: { value: () => {} } })
    const Module = require('node:module')
    const [begin, end] = Module.wrapper
    Module.wrapper = [`${begin}const process = processOfTest;`, end]
    // Node's mock timers also patch the `node:timers` module.
    const never = () => ({ unref() {} })
    const fakes = { setImmediate: never, setInterval: never, setTimeout: never }
    Object.assign(require('node:timers'), fakes)
    for (const file of Object.keys(require.cache)) delete require.cache[file]

    const locks = require('./lib/api/dist-lock.js')('memory:')
    send(await locks.request('a', ({ name }) => name))
  }

  const { messages, errors } = await runChild(t, {}, main)

  assert.deepEqual(messages, [['a']], errors)
})

test("loading the package leaves none of Sinon's fake timers pending", async (t) => {
  const main = ({ send }) => {
    const clock = require('@sinonjs/fake-timers').install({
      toFake: ['setImmediate', 'clearImmediate'],
    })
    for (const file of Object.keys(require.cache)) delete require.cache[file]

    require('./lib/api/dist-lock.js')
    send(clock.countTimers())
  }

  const { messages, errors } = await runChild(t, {}, main)

  assert.deepEqual(messages, [[0]], errors)
})

test('real immediates still run if the package is loaded with only `setImmediate` faked', async (t) => {
  const main = async ({ send }) => {
    await new Promise((resolve) => setTimeout(resolve, 1))
    const { clearImmediate } = globalThis
    Object.assign(require('node:timers'), {
      setImmediate: () => ({}),
      clearImmediate: clearImmediate.bind(undefined),
    })
    for (const file of Object.keys(require.cache)) delete require.cache[file]

    require('./lib/api/dist-lock.js')
    setImmediate(send, 'ran')
  }

  const { messages, errors } = await runChild(t, {}, main)

  assert.deepEqual(messages, [['ran']], errors)
})

test('a request detects a steal under fake timers', async (t) => {
  const main = underFakeTimers(async (locks) => {
    let request
    await new Promise((held) => {
      request = locks.request('a', () => {
        held()
        return new Promise(() => {})
      })
    })
    const outcome = request.catch(({ name }) => name)
    await locks.request('a', { steal: true }, () => {})
    return outcome
  })

  const { messages, errors } = await runChild(t, {}, main)

  assert.deepEqual(messages, [['AbortError']], errors)
})

test('with a wrapped `setImmediate`, a reply that arrives during a blocked event loop does not time out', async (t) => {
  const wrap =
    'const timers = require("timers"), own = timers.setImmediate; timers.setImmediate = (...all) => own(...all)'
  const program = async ({ distLock, send, url }) => {
    const locks = distLock(url, { commandTimeout: 1000 })
    // Warms up the connection.
    for (let turn = 0; turn < 50; turn++) await locks.getAcquiredLock('wrapped')
    const lock = await locks.acquire('wrapped')
    await new Promise(setImmediate)
    const released = lock.release()
    await new Promise(process.nextTick)
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1200)
    send(await released)
  }

  const { url } = await startRedis(t)

  const { messages } = await runChild(t, { url }, `(() => { ${wrap}; return ${program} })()`)

  assert.deepEqual(messages, [[true]])
})
