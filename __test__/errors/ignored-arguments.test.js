'use strict'

// Calls in the style of other lock libraries. Their results stay as released, and a warning names the
// right call.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { setImmediate: nextTurn } = require('node:timers/promises')
const { managerFor } = require('../support/manager.js')

const warnings = []
process.on('warning', (warning) => warnings.push(warning))

/** Makes a call on a new manager, and returns its result with the warnings that it caused. */
async function run(t, call) {
  const result = await call(managerFor(t, 'memory:ignored-arguments'))
  await nextTurn()
  return { result, caused: warnings.splice(0) }
}

const [work, done] = [() => 'work', () => 'done']
const heldBeside = (locks, ...args) =>
  locks.request('other', async () => (await locks.query(...args)).held.length)

// This comes first, because each warning is emitted only once.
test('correct calls cause no warning, and neither does close as a listener', async (t) => {
  const { caused } = await run(t, async (locks) => {
    await locks.request('a', (lock) => lock.extend(5000))
    await locks.request('a', null, work, undefined)
    await locks.lead('a', {}, work)
    for (const options of [undefined, null, {}, { name: 'a' }]) await locks.query(options)
    locks.stats()
    for (const args of [[], [null], [done], [{ drain: 1 }], ['SIGTERM', 15], [0]]) {
      await locks.close(...args)
    }
    process.exitCode = 3
    const closed = locks.close(3)
    process.exitCode = undefined
    await closed
  })

  assert.deepEqual(caused, [])
})

for (const [call, expected, advice] of [
  [(locks) => locks.request('a', work, done), 'done', /request\(name, .*callback\)/],
  [(locks) => locks.request('a', {}, work, done), 'work', /request\(name, .*callback\)/],
  [(locks) => locks.lead('a', work, done), 'done', /lead\(name, .*callback\).*lock\.signal/],
  [(locks) => locks.lead('a', {}, work, done), 'work', /lead\(name, .*callback\).*lock\.signal/],
  [(locks) => locks.request('a', (lock) => lock.extend(5000, done)), true, /await lock\.extend/],
  [(locks) => heldBeside(locks, 'secret'), 1, /query\(\{ name \}\)/],
  [(locks) => heldBeside(locks, { resource: 'secret' }), 1, /query\(\{ name \}\)/],
  [(locks) => heldBeside(locks, { name: 'a' }, done), 0, /await locks\.query/],
  [(locks) => locks.stats('secret').held, 0, /query\(\{ name \}\)/],
  [(locks) => locks.close(5000), undefined, /close\(\{ drain/],
]) {
  test(`${call} warns once`, async (t) => {
    const { result, caused } = await run(t, call)

    assert.equal(result, expected)
    assert.deepEqual(
      caused.map(({ code }) => code),
      ['DIST_LOCK_UNKNOWN_OPTION'],
    )
    assert.match(caused[0].detail, advice)
    assert.doesNotMatch(caused[0].message, /secret/)
    assert.deepEqual((await run(t, call)).caused, [])
  })
}

test('the error for a list of numbers asks for strings', async (t) => {
  const locks = managerFor(t, 'memory:')
  const expected = { name: 'TypeError', message: /string; got 1/ }

  await assert.rejects(locks.request([1, 2], work), expected)
  await assert.rejects(locks.acquire(['a', 1]), expected)
})
