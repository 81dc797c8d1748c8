'use strict'

// `acquire` reports a loss only through the lock object. So each block of the manual that works under it must pass a
// signal to its work, and must reject even if the work ignores that signal.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { exampleWith } = require('../support/blocks.js')
const { managerFor } = require('../support/manager.js')
const { eventually } = require('../support/outcome.js')
const { runBlock } = require('../support/pages.js')
const { startRedis } = require('../support/redis.js')

const LOST = { code: 'ERR_LOCK_LOST' }

for (const { page, text, name } of [
  { page: 'docs/concepts.md', text: 'if (lock) {', name: 'report' },
  { page: 'docs/concepts.md', text: 'await using', name: 'report' },
  { page: 'docs/api.md', text: 'is busy', name: 'invoice:42' },
  { page: 'docs/recipes.md', text: 'withPermits', name: 'encoding' },
]) {
  const title = `the block with \`${text}\` in ${page}`

  /** Runs the block, and calls `work` with the signal that the block passes. */
  const run = (locks, work) => {
    const code = exampleWith(page, text).replace(/timeout: \d+/, 'timeout: 60000')
    const stub = (...args) => work(args.at(-1)?.signal)
    return runBlock(code, { locks, makeReport: stub, encode: stub, sendInvoice: stub })
  }

  test(`${title} resolves if it keeps its lock`, async (t) => {
    const redis = await startRedis(t)
    let keys

    await run(managerFor(t, redis.url), async () => (keys = await redis.lockKeys()))

    assert.deepEqual([keys, await redis.lockKeys()], [[`lock:${name}`], []])
  })

  test(`${title} aborts the work's signal, and rejects, if the lock is revoked`, async (t) => {
    const locks = managerFor(t, (await startRedis(t)).url)
    let stopped
    const work = async (signal) => {
      await locks.forceRelease(name)
      await eventually(() => signal.aborted, 'the signal aborts')
    }

    const result = run(locks, (signal) => (stopped = work(signal)))

    await assert.rejects(result, LOST)
    await stopped
  })

  test(`${title} rejects if only the release finds that Redis lost the key`, async (t) => {
    const redis = await startRedis(t)

    const result = run(managerFor(t, redis.url), () => redis.command('DEL', `lock:${name}`))

    await assert.rejects(result, LOST)
  })
}
