// @ts-check
'use strict'

// Runs examples from the manual in the situations that they are meant to be safe in.

const assert = require('node:assert/strict')
const { AsyncResource } = require('node:async_hooks')
const path = require('node:path')
const { test } = require('node:test')
const ts = require('typescript')
const { LockError } = require('../..')
const { exampleWith } = require('../support/blocks.js')
const { aborted } = require('../support/holders.js')
const { managerFor } = require('../support/manager.js')
const { eventually } = require('../support/outcome.js')
const { read, runBlock: run } = require('../support/pages.js')
const { freePort, startRedis } = require('../support/redis.js')

test('the HTTP recipe returns 409 for a busy lock, and 503 for a loss or an outage', async (t) => {
  const example = exampleWith('docs/recipes.md', 'handleSend').replace('console.log', 'return ')
  const locks = managerFor(t, 'memory:http-recipe')
  const down = managerFor(t, `redis://127.0.0.1:${await freePort()}`, { connectTimeout: 100 })
  const variables = {
    LockError,
    isSent: () => false,
    sendInvoice: () => locks.forceRelease('invoice:42'),
  }

  const lost = await run(example, { ...variables, locks })
  const outage = await run(example, { ...variables, locks: down })
  await locks.acquire('invoice:42')
  const busy = await run(example, { ...variables, locks })

  assert.deepEqual({ lost, outage, busy }, { lost: 503, outage: 503, busy: 409 })
})

test('the HTTP recipe passes its token to the read and to the write', async (t) => {
  const example = exampleWith('docs/recipes.md', 'handleSend').replace('console.log', 'return ')
  const locks = managerFor(t, 'memory:http-token')
  const [isSent, sendInvoice] = [t.mock.fn(), t.mock.fn()]

  await run(example, { locks, isSent, sendInvoice })

  const [atRead, atWrite] = [isSent, sendInvoice].map(({ mock }) => mock.calls[0].arguments[1])
  assert.ok(atRead?.token > 0)
  assert.equal(atWrite.token, atRead.token)
})

test('the advice to wait for a callback waits after a loss, and keeps the error of a timeout', async (t) => {
  const page = read('docs/errors.md')
  const [callback, wait] = [/\(lock\) => \(running[^`]*/, /await running[^`]*/].map(
    (code) => code.exec(page)?.[0],
  )
  const example = `
    let running
    try {
      await locks.request('report', { timeout: 0 }, ${callback})
    } catch (error) {
      ${wait}
      return error.name
    }`
  const locks = managerFor(t, 'memory:wait-for-callback')
  let hasStopped = false
  const work = async (/** @type {import('../..').WebLock} */ lock) => {
    await Promise.all([aborted(lock.signal), locks.forceRelease('report')])
    await locks.acquire('report')
    hasStopped = true
    throw lock.signal.reason
  }

  assert.deepEqual([await run(example, { locks, work }), hasStopped], ['AbortError', true])
  assert.equal(await run(example, { locks, work }), 'TimeoutError')
})

test('a failed task keeps the lock for its sibling, and then rejects the request', async (t) => {
  const example = exampleWith('docs/frameworks.md', 'allSettled')
  const locks = managerFor(t, 'memory:sibling')
  let writesUnderLock = 0
  const write = async () => {
    for (let row = 0; row < 10; row++) {
      if (await locks.getAcquiredLock('migration')) writesUnderLock += 1
    }
  }
  // Even a synchronous error must not end the callback early.
  const migrate = (/** @type {string} */ table) => {
    if (table === 'orders') throw new Error('orders failed')
    return write()
  }

  await assert.rejects(run(example, { locks, migrate }), /orders failed/)

  assert.equal(writesUnderLock, 10)
})

test('the HTTP recipe compiles in strict TypeScript', () => {
  const file = path.join(__dirname, 'http-recipe.mts')
  const source = `
    import distLock from '../../index.js'
    const locks = distLock('memory:')
    declare function isSent(id: number, options: { token?: number }): Promise<boolean>
    declare function sendInvoice(id: number, options: { token?: number, signal: AbortSignal }): Promise<void>
    ${exampleWith('docs/recipes.md', 'handleSend')}`
    .replace("'dist-lock'", "'../../index.js'")
    .replace('handleSend(id)', 'handleSend(id: number)')
  const options = {
    strict: true,
    skipLibCheck: true,
    module: ts.ModuleKind.NodeNext,
    types: ['node'],
  }
  const host = ts.createCompilerHost(options)
  host.readFile = (name) => (path.resolve(name) === file ? source : ts.sys.readFile(name))

  const errors = ts.getPreEmitDiagnostics(ts.createProgram([file], options, host))

  assert.equal(ts.formatDiagnostics(errors, host), '')
})

test('a failed enqueue frees the passed lock, unless a worker has adopted it', async (t) => {
  const [sender] = exampleWith('docs/recipes.md', 'In the worker').split('// In the worker')
  const example = sender + exampleWith('docs/recipes.md', "queue.add('report'")
  const locks = managerFor(t, 'memory:failed-enqueue')

  for (const isDelivered of [false, true]) {
    /** @type {(name: string, job: { lockId: string }) => Promise<never>} */
    const add = async (name, job) => {
      if (isDelivered) await locks.acquire(name, { adopt: job.lockId })
      throw new Error('no reply')
    }
    await assert.rejects(run(example, { locks, queue: { add } }), /no reply/)

    assert.equal(Boolean(await locks.getAcquiredLock('report')), isDelivered)
  }
})

test('a graceful shutdown does not reset the rate limit', async (t) => {
  const example = exampleWith('docs/recipes.md', 'partner-api')
  const startedAt = performance.now()
  let calledAfter = 0
  const charge = () => (calledAfter = performance.now() - startedAt)

  for (let call = 0; call < 4; call++) {
    const locks = managerFor(t, 'memory:rate-limit')
    await run(example, { locks, charge })
    await locks.close({ drain: true, release: true })
  }

  // A slow machine can only increase this time.
  assert.ok(calledAfter >= 1000, `the fourth call was made after ${calledAfter} ms`)
})

test('the `await using` block runs only with the lock, and releases it', async (t) => {
  const example = exampleWith('docs/concepts.md', 'await using')
  const locks = managerFor(t, 'memory:await-using')
  let reports = 0
  const makeReport = () => (reports += 1)

  await run(example, { locks, makeReport })
  assert.ok(await locks.acquire('report', { timeout: 0 }))
  await assert.rejects(run(example, { locks, makeReport }), /busy/)

  assert.equal(reports, 1)
})

test("a queued task enters another caller's reentrant lock unless it is bound", async (t) => {
  const example = exampleWith('docs/recipes.md', 'AsyncResource')
  const locks = managerFor(t, 'memory:leaked-context', { reentrant: true })
  /** @type {Set<() => Promise<boolean>>} */
  const queue = new Set()
  const enqueue = await run(`${example}\nreturn enqueue`, { AsyncResource, queue })
  const enters = () => locks.request('account', { ifAvailable: true }, (lock) => lock !== null)

  queue.add(enters)
  enqueue(enters)
  const entered = await locks.request('account', async () => {
    enqueue(enters)
    const [unbound, bound, nested] = queue
    return { unbound: await unbound(), bound: await bound(), nested: await nested() }
  })

  assert.deepEqual(entered, { unbound: true, bound: false, nested: true })
})

/** @param {unknown} locks */
function weightedRecipe(locks) {
  const example = exampleWith('docs/recipes.md', 'withPermits')
  return run(`${example}\nreturn withPermits`, { locks, encode() {} })
}

test('weighted callers neither deadlock nor exceed the permits', async (t) => {
  const locks = managerFor(t, 'memory:weighted', { defaults: { timeout: 10000 } })
  const withPermits = await weightedRecipe(locks)
  let used = 0

  const calls = [3, 3, 2, 4, 1, 2].map((weight) =>
    withPermits('pool', 4, weight, async () => {
      used += weight
      await locks.query()
      assert.ok(used <= 4, `${used} permits are in use`)
      used -= weight
    }),
  )
  await Promise.all(calls)

  assert.equal(await locks.getAcquiredLock('pool'), null)
})

test('a weighted caller that fails releases its partial grant', async (t) => {
  const locks = managerFor(t, 'memory:partial-grant', { maxRetries: 0 })
  const withPermits = await weightedRecipe(locks)
  await locks.acquire('pool', { permits: 4 })

  await assert.rejects(withPermits('pool', 4, 4, assert.fail), /pool is busy/)

  assert.equal(await withPermits('pool', 4, 3, () => 'done'), 'done')
})

test('a weighted caller that loses the gate stops waiting for permits', async (t) => {
  const locks = managerFor(t, 'memory:lost-gate')
  const withPermits = await weightedRecipe(locks)
  const isWaiting = async () => (await locks.query({ name: 'pool' })).pending.length > 0
  await locks.acquire('pool', { permits: 4 })
  await locks.acquire('pool', { permits: 4 })
  const rejection = assert.rejects(withPermits('pool', 4, 3, assert.fail), /was lost/)
  await eventually(isWaiting, 'the caller waits for its last permit')

  await locks.forceRelease('pool:gate')

  await rejection
  await eventually(() => locks.stats().waiting === 0, 'the caller stops waiting')
  assert.equal((await locks.query({ name: 'pool' })).held.length, 2)
})

test('weighted work receives its permits, so that it can check their leases', async (t) => {
  const withPermits = await weightedRecipe(managerFor(t, 'memory:own-permits'))
  const states = (/** @type {import('../..').Lock[]} */ held) => held.map(({ state }) => state)

  assert.deepEqual(await withPermits('pool', 4, 2, states), ['held', 'held'])
})

test('a weight outside 1 to `permits` is rejected', async (t) => {
  const withPermits = await weightedRecipe(managerFor(t, 'memory:weight', { maxRetries: 0 }))

  for (const weight of [5, 0, undefined]) {
    await assert.rejects(withPermits('pool', 4, weight, assert.fail), RangeError)
  }
})

test('another manager finds the owner that leads', async (t) => {
  const example = exampleWith('docs/recipes.md', 'no leader')
  const locks = managerFor(t, 'memory:who-leads')
  const candidate = managerFor(t, 'memory:who-leads', { defaults: { owner: 'ada' } })
  const shutdown = new AbortController()
  /** @type {string[]} */
  const printed = []
  const printLeader = () => run(example, { locks, console: { log: printed.push.bind(printed) } })

  await candidate.lead('scheduler', { signal: shutdown.signal }, async () => {
    await printLeader()
    shutdown.abort()
  })
  await printLeader()

  assert.deepEqual(printed, ['ada', 'no leader'])
})

for (const [state, fault] of Object.entries({
  full: (redis) => redis.command('CONFIG', 'SET', 'maxmemory', '1'),
  demoted: async (redis) => redis.command('REPLICAOF', '127.0.0.1', await freePort()),
  frozen: (redis) => redis.pause(),
  dead: (redis) => redis.stop(),
})) {
  test(`the health check detects a ${state} server`, async (t) => {
    const redis = await startRedis(t)
    const example = exampleWith('docs/operations.md', 'isHealthy').replace('console.log', 'return ')
    const locks = managerFor(t, redis.url)
    await eventually(() => run(example, { locks }), 'the server is healthy')

    await fault(redis)

    assert.equal(await run(example, { locks }), false)
  })
}
