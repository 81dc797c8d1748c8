'use strict'

// With `ifAvailable`, a callback that takes no parameter cannot know whether it has the lock.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { setImmediate: nextTurn } = require('node:timers/promises')
const { managerFor } = require('../support/manager.js')

test('only the first ifAvailable callback without a parameter causes a warning', async (t) => {
  const locks = managerFor(t, 'memory:ignored-lock')
  const warnings = []
  process.on('warning', (warning) => warnings.push(warning))
  const ifAvailable = true

  await locks.request('a', () => 'ran')
  await locks.request('a', { ifAvailable: false }, () => 'ran')
  await locks.request('a', { ifAvailable }, () => {})
  await locks.request('a', { ifAvailable }, (lock) => lock)
  await locks.request('a', { ifAvailable }, (...args) => args)
  await locks.request('a', { ifAvailable }, function () {
    return arguments[0]
  })
  await locks.request('a', { ifAvailable, adopt: (await locks.acquire('a')).id }, () => 'ran')
  await nextTurn()
  assert.deepEqual(warnings, [])

  // The first lock is free, so that the mistake shows before it matters.
  await locks.acquire('busy')
  for (const name of ['free', 'busy']) {
    assert.equal(await locks.request(name, { ifAvailable }, async () => 'ran'), 'ran')
  }
  await nextTurn()
  assert.deepEqual(
    warnings.map(({ code }) => code),
    ['DIST_LOCK_IGNORED_LOCK'],
  )
  assert.match(warnings[0].message, /'free'/)
  assert.match(warnings[0].detail, /if \(lock\)/)
})
