'use strict'

// Runs the blocks of docs/frameworks.md in the real frameworks. ../postgres/ runs its SQL transaction.

const assert = require('node:assert/strict')
const path = require('node:path')
const { before, describe, test } = require('node:test')
const { installPackages } = require('../../scripts/packages.js')
const { startRedis } = require('../support/redis.js')
const { CORRECT, MISTAKES } = require('./frameworks/stacks.js')
const { SUCCESSFUL, runWorkload } = require('./frameworks/workload.js')

const UNLOCKED_WORK = /^DIST_LOCK_(LAZY_RESULT|USED_AFTER_RELEASE)$/

const skip = Number.parseInt(process.versions.node) < 20 && 'needs Node 20'

describe('requests of which some disconnect, throw, time out or lose the lock', { skip }, () => {
  before(() => installPackages(path.join(__dirname, 'frameworks')))

  const warnings = []
  process.on('warning', ({ code }) => warnings.push(code))

  async function run(t, createHandler) {
    const earlier = warnings.length
    const result = await runWorkload(t, (await startRedis(t)).url, createHandler)
    return {
      ...result,
      warnings: warnings.slice(earlier).filter((code) => UNLOCKED_WORK.test(code)),
    }
  }

  for (const [stack, createHandler] of Object.entries(CORRECT)) {
    test(`the form for ${stack} loses no update, and leaves the lock free`, async (t) => {
      const expected = { lostUpdates: 0, succeeded: SUCCESSFUL, isFree: true, warnings: [] }

      assert.deepEqual(await run(t, createHandler), expected)
    })
  }

  for (const [mistake, createHandler] of Object.entries(MISTAKES)) {
    test(`${mistake} loses updates`, async (t) => {
      const result = await run(t, createHandler)

      assert.ok(result.lostUpdates > 0)
      assert.equal(result.warnings.includes('DIST_LOCK_LAZY_RESULT'), mistake.includes('NestJS'))
      // It is emitted once per thread, so an earlier mistake may have caused it.
      assert.ok(warnings.includes('DIST_LOCK_USED_AFTER_RELEASE'))
    })
  }
})
