'use strict'

// Runs the check in "Replace a client" in docs/connections.md. The old manager's client adds `app:`
// to its keys.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { evaluate, exampleWith } = require('../support/blocks.js')
const { clientKinds } = require('../support/clients.js')
const { managerFor } = require('../support/manager.js')
const { read } = require('../support/pages.js')
const { sharedRedis } = require('../support/redis.js')

const PAGE = 'docs/connections.md'
const [, CALL] = read(PAGE).match(/Check before you deploy[^`]*`([^`]+)`/)
const FORMS = exampleWith(PAGE, "keyPrefix: 'app:lock:'").trim().split('\n')

const redis = sharedRedis()
const ioredis = clientKinds.find(({ name }) => name === 'ioredis-5')

function oldManager(t) {
  return managerFor(t, ioredis.open(t, { port: redis.port, prefix: 'app:' }))
}

/**
 * Checks twice in each direction. A check passes if its result agrees with that of the holder's
 * own manager, whose settings cannot be wrong.
 */
async function checkTwice(t, old, replacement) {
  const directions = { new: [old, replacement], old: [replacement, old] }
  const results = {}
  for (const [checker, [holder, other]] of Object.entries(directions)) {
    const name = `${t.name} ${checker}`
    const call = async (locks) => Boolean(await evaluate(`return locks.${CALL}`, { locks, name }))
    await holder.acquire(name)
    const expected = await call(holder)
    results[checker] = [(await call(other)) === expected, (await call(other)) === expected]
  }
  return results
}

for (const form of FORMS) {
  test(`the check passes for ${form.split(' //')[0]}`, async (t) => {
    await redis.started
    const replacement = await evaluate(`return ${form}`, {
      distLock: (source, options) => managerFor(t, source, options),
      host: '127.0.0.1',
      port: redis.port,
      db: 0,
      url: redis.url,
      options: {},
    })

    const results = await checkTwice(t, oldManager(t), replacement)

    assert.deepEqual(results, { new: [true, true], old: [true, true] })
  })
}

test("the check fails twice in a row if the options have only the client's prefix", async (t) => {
  await redis.started
  const replacement = managerFor(t, redis.url, { keyPrefix: 'app:' })

  const results = await checkTwice(t, oldManager(t), replacement)

  assert.deepEqual(results, { new: [false, false], old: [false, false] })
})
