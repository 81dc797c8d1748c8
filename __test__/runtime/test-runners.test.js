'use strict'

// Test runners check for leaks, load the package into a new context for each file, and mock modules.
// These tests do the same without installing a runner.

const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const path = require('node:path')
const { test } = require('node:test')
const { promisify } = require('node:util')

/**
 * Runs a function in a new process, and returns the lines of its output. Unlike `runChild`, it does not load the
 * package first. `args` are source text.
 */
async function run(program, ...args) {
  const source = `(${program})(${args.join(', ')})`
  const options = { cwd: path.join(__dirname, '../..'), timeout: 60_000, killSignal: 'SIGKILL' }
  const flags = ['--expose-gc', '--eval', source]
  const { stdout, stderr } = await promisify(execFile)(process.execPath, flags, options)
  assert.equal(stderr, '')
  return stdout.trimEnd().split('\n')
}

test("loading the package adds no global, which hapi's lab would report", async () => {
  const output = await run(() => {
    const before = Reflect.ownKeys(globalThis)
    require('./index.js')
    console.log(Reflect.ownKeys(globalThis).filter((key) => !before.includes(key)))
  })

  assert.deepEqual(output, ['[]'])
})

test('each context has its own copy, which a reload in that context returns again', async () => {
  const output = await run(() => {
    const { createTestContext } = require('./__test__/support/test-context.js')
    const [first, second] = [createTestContext(), createTestContext()]
    const copy = first.load()
    console.log(copy === first.load(), copy === second.load(), copy === require('./index.js'))
  })

  assert.deepEqual(output, ['true false false'])
})

test('loading and calls with a callback leave no async resource for Vitest to report', async () => {
  const output = await run(async () => {
    const { createHook } = require('node:async_hooks')
    const { promisify } = require('node:util')
    // Keeps the resources, because Node also destroys those that are collected.
    const open = new Map()
    const init = (id, type, _trigger, resource) => type === 'DistLock' && open.set(id, resource)
    createHook({ init, destroy: (id) => open.delete(id) }).enable()
    process.on('uncaughtException', ({ message }) => console.log(message))
    // Node runs the destroy hooks in a later turn, which does not keep the process alive.
    process.once('beforeExit', () => setImmediate(() => console.log(open.size, 'open')))

    const locks = require('./index.js')('memory:')
    const acquire = promisify(locks.acquire)
    await acquire('a')
    await acquire('a', { signal: AbortSignal.abort() }).catch(({ name }) => console.log(name))
    locks.getAcquiredLock('a', () => {
      throw new Error('thrown')
    })
  })

  assert.deepEqual(output, ['AbortError', 'thrown', '0 open'])
})

/**
 * Runs test files that load the package inside a test. Jest runs that in an `AsyncLocalStorage` whose store refers to
 * the file. With `asyncHooks`, an earlier file has that mock of `node:async_hooks`.
 */
async function loadInsideTests(asyncHooks) {
  const { AsyncLocalStorage } = require('node:async_hooks')
  const { until } = require('./__test__/support/child.js')
  const { createTestContext } = require('./__test__/support/test-context.js')
  const storage = new AsyncLocalStorage()
  async function runFile(mocks) {
    const { context, load } = createTestContext()
    const lock = await storage.run(context, load, mocks)('memory:').acquire('a')
    console.log(await lock.release())
    return new WeakRef(context)
  }

  if (asyncHooks) await runFile({ 'node:async_hooks': asyncHooks })
  await runFile()
  const later = [await runFile(), await runFile()]
  await until(() => global.gc() ?? later.every((file) => file.deref() === undefined))
  console.log('collected')
}

test('of the files that load the package inside a test, only the first is retained', async () => {
  assert.deepEqual(await run(loadInsideTests), ['true', 'true', 'true', 'collected'])
})

test('the first file is collected if it loads the package outside a test', async () => {
  const output = await run(async () => {
    const { until } = require('./__test__/support/child.js')
    const { createTestContext } = require('./__test__/support/test-context.js')
    function runFile() {
      const { context, load } = createTestContext()
      load()
      return new WeakRef(context)
    }

    const file = runFile()
    await until(() => global.gc() ?? file.deref() === undefined)
    console.log('collected')
  })

  assert.deepEqual(output, ['collected'])
})

test('a file is collected after more completions were queued than one batch holds', async () => {
  const output = await run(async () => {
    const { thread, until } = require('./__test__/support/child.js')
    const { createTestContext } = require('./__test__/support/test-context.js')
    async function runFile() {
      const { context, load } = createTestContext()
      const locks = load()('memory:')
      const grants = Array.from({ length: 300 }, (_, at) =>
        locks.acquire(`${at}`, { ttl: 600_000 }),
      )
      await new Promise(process.nextTick)
      // This event loop stays blocked until a thread has seen all of the locks.
      const isGranted = new Int32Array(new SharedArrayBuffer(4))
      thread({ isGranted }, async ({ distLock, isGranted, until }) => {
        await until(async () => (await distLock('memory:').query()).held.length === 300)
        Atomics.store(isGranted, 0, 1)
        Atomics.notify(isGranted, 0)
      })
      Atomics.wait(isGranted, 0, 0)
      await Promise.all(grants)
      return new WeakRef(context)
    }

    const file = await runFile()
    await until(() => global.gc() ?? file.deref() === undefined)
    console.log('collected')
  })

  assert.deepEqual(output, ['collected'])
})

/** The source of each mock of `node:async_hooks`. */
const MOCKS = {
  'an automatic mock':
    '{ AsyncResource: class { runInAsyncScope() {} emitDestroy() {} asyncId() {} } }',
  'a mock without AsyncResource': '{ AsyncLocalStorage: class {} }',
  'a subclass': `{
    AsyncResource: class extends require('node:async_hooks').AsyncResource { runInAsyncScope() {} }
  }`,
  "a complete mock from the file's context": `require('node:vm').runInNewContext(\`({
    AsyncResource: class { runInAsyncScope = (call) => call(); emitDestroy() {}; asyncId = () => 1 }
  })\`)`,
}

for (const [name, mock] of Object.entries(MOCKS)) {
  test(`promises work if async_hooks is ${name}, and later files do not use the mock`, async () => {
    const output = await run(loadInsideTests, mock)

    assert.deepEqual(output, ['true', 'true', 'true', 'true', 'collected'])
  })
}

test('the package loads while a spy has replaced runInAsyncScope', async () => {
  const output = await run(async () => {
    require('node:async_hooks').AsyncResource.prototype.runInAsyncScope = () => {}
    const lock = await require('./index.js')('memory:').acquire('a')
    console.log(await lock.release())
  })

  assert.deepEqual(output, ['true'])
})

test('callbacks work with a mock of AsyncResource that has only runInAsyncScope', async () => {
  const output = await run(() => {
    class AsyncResource {
      runInAsyncScope = (call, that, ...args) => call.apply(that, args)
    }
    const { load } = require('./__test__/support/test-context.js').createTestContext()
    const locks = load({ 'node:async_hooks': { AsyncResource } })('memory:')
    locks.acquire('a', (_error, lock) => lock.release((_error, result) => console.log(result)))
  })

  assert.deepEqual(output, ['true'])
})

test('the process exits if a copy loses its last reference between two batches of losses', async () => {
  const output = await run(async () => {
    const { createTestContext } = require('./__test__/support/test-context.js')
    const block = (time) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, time)
    const keepsAlive = setInterval(() => {}, 1000)
    let hasLoss = false
    function onLoss() {
      if (hasLoss) return
      hasLoss = true
      // A timer that is due runs before the next wake-up.
      setTimeout(() => {
        globalThis.locks = undefined
        global.gc()
        clearInterval(keepsAlive)
        console.log('dropped')
      })
      block(5)
    }
    async function runFile() {
      const locks = (globalThis.locks = createTestContext().load()('memory:'))
      const held = await Promise.all(
        Array.from({ length: 301 }, (_, at) => locks.acquire(`${at}`, { ttl: 600_000 })),
      )
      for (const lock of held) lock.signal.addEventListener('abort', onLoss)
      // The lock that stays held keeps the completion queue open. A thread revokes the others, so that all losses are
      // queued when this event loop runs again.
      const isRevoked = new Int32Array(new SharedArrayBuffer(4))
      require('./__test__/support/child.js').thread(
        { isRevoked },
        async ({ distLock, isRevoked }) => {
          for (let at = 0; at < 300; at++) await distLock('memory:').forceRelease(`${at}`)
          Atomics.store(isRevoked, 0, 1)
          Atomics.notify(isRevoked, 0)
        },
      )
      Atomics.wait(isRevoked, 0, 0)
    }

    // Another copy shares the leases, so that they outlive the file's copy.
    globalThis.other = require('./index.js')('memory:')
    await globalThis.other.getAcquiredLock('0')
    await runFile()
  })

  assert.deepEqual(output, ['dropped'])
})
