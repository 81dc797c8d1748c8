'use strict'

// Oversized input is refused at once, on every entry point.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const engine = require('../../lib/binding/engine.js')
const { USAGE } = require('../../lib/cli/exit-codes.js')
const { cliInProcess } = require('../support/cli.js')
const { managerFor } = require('../support/manager.js')
const { sharedRedis } = require('../support/redis.js')

const MIB = 1024 * 1024
const LARGEST = 'x'.repeat(4 * MIB)
const TOO_LARGE = `${LARGEST}x`
const redis = sharedRedis()

const namesUpTo = (count) => Array.from({ length: count }, (_, number) => `${number}`)

/** Asserts a short RangeError that has all of these facts. */
function assertRefusal(error, ...facts) {
  assert.ok(error instanceof RangeError, `not a RangeError: ${error?.name ?? typeof error}`)
  assert.equal(error.name, 'RangeError')
  assert.ok(error.message.length < 300)
  for (const fact of facts) assert.ok(error.message.includes(fact), `${fact}: ${error.message}`)
  return true
}

for (const [what, method, args, ...facts] of [
  ['a name', 'acquire', [TOO_LARGE], 'name', '4 MiB', `${4 * MIB + 1}`],
  ['a name in bytes', 'acquire', ['€'.repeat(1.5 * MIB)], 'name', `${4.5 * MIB}`],
  ['an owner', 'acquire', ['a', TOO_LARGE], 'owner', '4 MiB'],
  ['an owner in the options', 'acquire', ['a', { owner: TOO_LARGE }], 'owner', '4 MiB'],
  ['a name in a list', 'acquire', [['a', TOO_LARGE]], 'name', '4 MiB'],
  ['a count', 'acquire', [namesUpTo(50_001)], '50000', '50001'],
  ['a sequential count', 'acquire', [namesUpTo(50_001), { inTurn: true }], '50000'],
  ['a total', 'acquire', [[LARGEST, 'y'.repeat(4 * MIB)]], '8 MiB'],
  ['an owner for each name', 'acquire', [namesUpTo(9), 'o'.repeat(MIB)], 'owner', '8 MiB'],
  ['a name', 'getAcquiredLock', [TOO_LARGE], 'name', '4 MiB'],
  ['a name', 'forceRelease', [TOO_LARGE], 'name', '4 MiB'],
  ['a name', 'releaseLock', [TOO_LARGE, 'id'], 'name', '4 MiB'],
  ['an id', 'releaseLock', ['a', TOO_LARGE], '`id`', '4 MiB'],
  ['a name', 'extendLock', [TOO_LARGE, 'id', 1000], 'name', '4 MiB'],
  ['an id', 'extendLock', ['a', TOO_LARGE, 1000], '`id`', '4 MiB'],
]) {
  test(`${method} refuses ${what} over the limit before it returns, and submits nothing`, async (t) => {
    const locks = managerFor(t, 'memory:')
    const submitted = t.mock.method(engine, 'begin')

    // As with other validation errors, the method returns what the callback returns.
    const outcome = locks[method](...args, (...outcome) => outcome)

    assert.equal(outcome?.length, 1)
    assertRefusal(outcome[0], ...facts)
    await assert.rejects(locks[method](...args), RangeError)
    assert.equal(submitted.mock.callCount(), 0)
  })
}

test('request refuses a name or an owner over the limit, also one that grows when it is encoded', async (t) => {
  const locks = managerFor(t, 'memory:')
  for (const [name, options, fact] of [
    [TOO_LARGE, {}, 'name'],
    [`${LARGEST.slice(3)}\ud800`, {}, 'name'],
    ['a', { owner: TOO_LARGE, steal: true }, 'owner'],
  ]) {
    const request = locks.request(name, options, () => {})
    await assert.rejects(request, (error) => assertRefusal(error, fact, '4 MiB'))
  }
})

test("the manager's and the client's key prefix count, once for each name", async (t) => {
  for (const locks of [
    managerFor(t, redis.url, { keyPrefix: TOO_LARGE }),
    managerFor(t, { url: redis.url, keyPrefix: TOO_LARGE }),
  ]) {
    for (const call of [
      () => locks.acquire('a'),
      () => locks.request('a', () => {}),
      () => locks.query(),
      () => locks.info(),
    ]) {
      await assert.rejects(call, (error) => assertRefusal(error, 'prefix', '4 MiB'))
    }
  }
  const locks = managerFor(t, 'memory:', { keyPrefix: 'p'.repeat(MIB) })
  await assert.rejects(locks.acquire(namesUpTo(8)), (error) => assertRefusal(error, '8 MiB'))
})

test('input exactly at the limits is accepted, and its lock can be released', async (t) => {
  const locks = managerFor(t, 'memory:', { keyPrefix: LARGEST })
  const lock = await locks.acquire(LARGEST)
  assert.equal(await lock.release(), true)

  // An aborted signal ends the call after validation, without the work of 50,000 locks.
  const signal = AbortSignal.abort()
  const most = managerFor(t, 'memory:').acquire(namesUpTo(50_000), { signal })
  await assert.rejects(most, { name: 'AbortError' })
})

test('the command line reports input over the limit as a usage error', async () => {
  for (const [command, ...args] of [
    ['run', TOO_LARGE, '--', 'true'],
    ['run', '--owner', TOO_LARGE, 'a', '--', 'true'],
    ['show', TOO_LARGE],
    ['release', TOO_LARGE],
    ['ls', TOO_LARGE],
    ['watch', '--count', '1', '--prefix', TOO_LARGE],
    ['doctor', '--prefix', TOO_LARGE],
  ]) {
    const { code, stderr } = await cliInProcess([command, '--url', 'memory:', ...args])

    assert.equal(code, USAGE, command)
    assert.match(stderr, /^dist-lock: .{0,200}4 MiB/)
  }
})
