'use strict'

// The errors of `request`: DOMExceptions that name the lock and have a `cause` with a stable code.

const assert = require('node:assert/strict')
const channels = require('node:diagnostics_channel')
const { describe, test } = require('node:test')
const { LockError, LockLostError } = require('../..')
const { aborted, block, never, twoManagers } = require('../support/holders.js')
const { EXPIRED_MESSAGE, REVOKED_MESSAGE, assertLost, failure } = require('../support/outcome.js')
const { managerFor } = require('../support/manager.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis } = require('../support/redis.js')
const { hold, isAbort } = require('../support/web-locks.js')

const redis = sharedRedis()

/** Asserts that a request for `report` rejects as lost, for this reason, which `pattern` finds in its messages. */
async function assertLoss(request, reason, pattern) {
  const error = await failure(request, 3000)
  isAbort(error)
  assert.equal(error.resource, 'report')
  assertLost(error.cause, 'report')
  assert.equal(error.cause.reason, reason)
  for (const { message } of [error, error.cause]) {
    assert.match(message, /'report'/)
    assert.match(message, pattern)
  }
}

/** Records the reasons that `dist-lock:lost` publishes. */
function lossReasons(t) {
  const reasons = []
  const listen = ({ reason }) => reasons.push(reason)
  channels.subscribe('dist-lock:lost', listen)
  t.after(() => channels.unsubscribe('dist-lock:lost', listen))
  return reasons
}

test('a timeout is a TimeoutError whose cause has the code ERR_LOCK_TIMEOUT', async (t) => {
  const { locks, other } = twoManagers(t, redis)
  await other.acquire('report')
  await locks.info()
  const error = await failure(locks.request('report', { timeout: 1000 }, never), 1000)

  assert.ok(error instanceof DOMException)
  assert.deepEqual([error.name, error.code, error.resource], ['TimeoutError', 23, 'report'])
  assert.match(error.message, /'report'.*1000 ms/)
  assert.ok(error.cause instanceof LockError)
  assert.deepEqual([error.cause.code, error.cause.resource], ['ERR_LOCK_TIMEOUT', 'report'])
})

describe('a loss is an AbortError whose cause is the LockLostError', () => {
  test('after a revocation', async (t) => {
    const { locks, other } = twoManagers(t, redis)
    const reasons = lossReasons(t)
    const { done } = await hold(locks, 'report')
    await other.forceRelease('report')
    await assertLoss(done, 'gone', REVOKED_MESSAGE)
    assert.deepEqual(reasons, ['gone'])
  })

  test('after an outage, which is not blamed on maxHold or maxStall', async (t) => {
    const proxy = await startProxy(t, redis)
    const locks = managerFor(t, proxy.url, { ttl: 1000, maxHold: 60_000, maxStall: 60_000 })
    const { done } = await hold(locks, 'report')
    proxy.close()
    await assertLoss(done, 'over', EXPIRED_MESSAGE)
  })

  test('at maxHold, which the message names', async (t) => {
    const { locks } = twoManagers(t, redis, { ttl: 1000, maxHold: 1000 })
    const reasons = lossReasons(t)
    await assertLoss((await hold(locks, 'report')).done, 'maxHold', /maxHold/)
    assert.deepEqual(reasons, ['over'])
  })

  test('after an extension that outlasts maxHold', async (t) => {
    const { locks } = twoManagers(t, redis, { maxHold: 2000 })
    const reasons = lossReasons(t)
    const { lock, done } = await hold(locks, 'report')
    const lost = assertLoss(done, 'maxHold', /maxHold/)
    assert.equal(await lock.extend(2100), true)
    await lost
    assert.deepEqual(reasons, ['over'])
  })

  test('after maxStall, which the message names', async (t) => {
    const { locks } = twoManagers(t, redis, { ttl: 1000, maxStall: 1 })
    const reasons = lossReasons(t)
    await assertLoss(
      locks.request('report', () => block(2000)),
      'maxStall',
      /maxStall/,
    )
    assert.deepEqual(reasons, ['over'])
  })

  test('if the id in adopt does not hold the lock', async (t) => {
    const { locks } = twoManagers(t, redis)
    await assertLoss(locks.request('report', { adopt: 'id' }, never), 'notAdopted', /adopt/)
  })
})

test("a closed manager's lock is not blamed on maxHold, although its extension outlasts that", async (t) => {
  const { locks } = twoManagers(t, redis, { maxHold: 2000, autoExtend: true })
  const [watched, unwatched] = await Promise.all([locks.acquire('a'), locks.acquire('b')])
  assert.deepEqual(await Promise.all([unwatched.extend(2100), watched.extend(2200)]), [true, true])
  await locks.close()

  await aborted(watched.signal)

  assert.deepEqual([watched.signal.reason.reason, unwatched.signal.reason.reason], ['over', 'over'])
})

test("a LockLostError reports any other reason as 'over'", () => {
  for (const reason of [undefined, 'duringRelease', 'toString', 7]) {
    assert.equal(new LockLostError('report', reason).reason, 'over')
  }
})

test('a copy of an error has its name and message, and both can be assigned', async (t) => {
  const { locks, other } = twoManagers(t, redis)
  await Promise.all([other.acquire('busy'), locks.info()])
  const stepDown = async () => (await locks.lead('term', (lock) => lock.signal)).throwIfAborted()

  for (const [name, call] of [
    ['TimeoutError', () => locks.request('busy', { timeout: 0 }, never)],
    ['AbortError', () => locks.request('lost', () => other.forceRelease('lost'))],
    ['AbortError', stepDown],
    ['NotSupportedError', () => locks.request('-', never)],
    ['NotSupportedError', () => locks.request('a', { adopt: 'id', steal: true }, never)],
  ]) {
    const error = await failure(call(), 0)
    assert.ok(error instanceof DOMException)
    assert.equal(error.code, new DOMException('', name).code)
    for (const copy of [JSON.parse(JSON.stringify(error)), structuredClone(error)]) {
      assert.deepEqual([copy.name, copy.message], [name, error.message])
    }
    assert.equal(String(Object.assign(error, { name: 'Job', message: 'failed' })), 'Job: failed')
  }
})

test("the callback's own error and the reason of a signal are passed on unchanged", async (t) => {
  const { locks } = twoManagers(t, redis)
  const error = new DOMException('its own', 'TimeoutError')
  const isUnchanged = (thrown) =>
    thrown === error && Object.keys(error).length === 0 && !error.cause
  await assert.rejects(
    locks.request('a', () => Promise.reject(error)),
    isUnchanged,
  )
  await assert.rejects(locks.request('a', { signal: AbortSignal.abort(error) }, never), isUnchanged)
})
