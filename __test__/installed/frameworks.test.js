'use strict'

// Runs the blocks of docs/frameworks.md in the real frameworks. ../postgres/ runs its SQL transaction.

const assert = require('node:assert/strict')
const path = require('node:path')
const { before, describe, test } = require('node:test')
const { installPackages } = require('../../scripts/packages.js')
const { startRedis } = require('../support/redis.js')
const { CORRECT, MISTAKES } = require('./frameworks/stacks.js')
const { SUCCESSFUL, runWorkload } = require('./frameworks/workload.js')

const skip = Number.parseInt(process.versions.node) < 20 && 'needs Node 20'

describe('requests of which some disconnect, throw, time out or lose the lock', { skip }, () => {
  before(() => installPackages(path.join(__dirname, 'frameworks')))

  const warnings = []
  process.on('warning', ({ code }) => warnings.push(code))

  async function run(t, createHandler) {
    warnings.length = 0
    const result = await runWorkload(t, (await startRedis(t)).url, createHandler)
    return { ...result, hasWarned: warnings.includes('DIST_LOCK_LAZY_RESULT') }
  }

  for (const [stack, createHandler] of Object.entries(CORRECT)) {
    test(`the form for ${stack} loses no update, and leaves the lock free`, async (t) => {
      const expected = { lostUpdates: 0, succeeded: SUCCESSFUL, isFree: true, hasWarned: false }

      assert.deepEqual(await run(t, createHandler), expected)
    })
  }

  for (const [mistake, createHandler] of Object.entries(MISTAKES)) {
    test(`${mistake} loses updates`, async (t) => {
      const { lostUpdates, hasWarned } = await run(t, createHandler)

      assert.ok(lostUpdates > 0)
      assert.equal(hasWarned, mistake.includes('NestJS'))
    })
  }
})
