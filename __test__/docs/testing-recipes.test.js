'use strict'

// Runs the manual's recipes for testing an application.

const assert = require('node:assert/strict')
const { spawnSync } = require('node:child_process')
const { test } = require('node:test')
const distLock = require('../..')
const { evaluate, exampleWith } = require('../support/blocks.js')
const { managerFor } = require('../support/manager.js')
const { ROOT, read } = require('../support/pages.js')

/** Runs the cron recipe, whose lock outlasts the call, and returns whether the job ran. */
const runsJob = (locks) => locks.request('job', { ifAvailable: true, minHold: 600_000 }, Boolean)

/** Runs `tests` in a new process, below the printed hooks, and returns how many passed. */
function passedWithHooks(tests) {
  const program = `
    const assert = require('node:assert/strict')
    const { once } = require('node:events')
    const { afterEach, beforeEach, test } = require('node:test')
    const distLock = require(${JSON.stringify(ROOT)})
    const runsJob = ${runsJob}
    let passed = 0
    const it = (name, body) => test(name, () => body().then(() => passed++))
    process.on('exit', () => require('node:fs').writeSync(2, 'passed ' + passed))
    ${exampleWith('docs/recipes.md', 'beforeEach')}
    ${tests}`
  const options = { encoding: 'utf8', timeout: 60_000, killSignal: 'SIGKILL' }
  const { status, error, stdout, stderr } = spawnSync(process.execPath, ['-e', program], options)
  assert.equal(status, 0, `${error ?? ''}\n${stdout}${stderr}`)
  return Number(/passed (\d+)$/.exec(stderr)?.[1])
}

test('with the hooks, each test finds its locks free', () => {
  const tests = `
    for (const name of ['first', 'second']) {
      it(name, async () => {
        assert.deepEqual([await runsJob(locks), await runsJob(locks)], [true, false])
        assert.ok(await locks.acquire('report', { ttl: 600_000, timeout: 0 }))
      })
    }`

  assert.equal(passedWithHooks(tests), 2)
})

test('with the hooks, neither a leader nor a waiter keeps the runner alive', () => {
  const tests = `
    it('leads', () => new Promise((resolve) => {
      locks.lead('scheduler', ({ signal }) => {
        resolve()
        return once(signal, 'abort')
      })
    }))
    it('waits', async () => {
      await locks.acquire('report', { ttl: 600_000 })
      assert.rejects(locks.acquire('report'), { code: 'ERR_LOCK_CLOSED' })
    })`

  assert.equal(passedWithHooks(tests), 2)
})

test("a new `keyPrefix` in a shared manager's options gives the next test free locks", async (t) => {
  const options = {}
  const locks = managerFor(t, 'memory:shared-by-tests', options)

  for (const keyPrefix of ['first:', 'second:']) {
    options.keyPrefix = keyPrefix

    assert.deepEqual([await runsJob(locks), await runsJob(locks)], [true, false])
  }
})

/** Runs the printed mock's factory, as Jest does for each file and after `jest.resetModules()`. */
function runMockFactory() {
  const jest = { mock: (_name, factory) => factory(), requireActual: () => distLock }
  return evaluate(`return ${exampleWith('docs/recipes.md', 'jest.mock')}`, { jest })
}

test('the Jest mock moves all managers to one memory backend, and keeps the exports', async () => {
  const mock = await runMockFactory()

  await mock('memory:ignored', { defaults: { owner: 'ada' } }).acquire('report')

  for (const create of [mock, mock.default, mock.distLock]) {
    assert.equal((await create('memory:other').getAcquiredLock('report')).owner, 'ada')
  }
  assert.equal(mock.LockError, distLock.LockError)
})

test("each run of the Jest mock's factory has its own locks", async () => {
  const [first, second] = [await runMockFactory(), await runMockFactory()]

  assert.equal(await runsJob(first('memory:app')), true)
  assert.equal(await runsJob(first('memory:app')), false)
  assert.equal(await runsJob(second('memory:app')), true)
})

test('the type tests compile the printed cast', () => {
  const [printed] = read('docs/recipes.md').match(/mockResolvedValue\([^`]* as [^`]*/) ?? []

  assert.ok(read('__test__/types/mocks.mts').includes(`spyOn(locks, 'acquire').${printed}`))
})
