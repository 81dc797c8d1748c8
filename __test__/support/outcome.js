'use strict'

const assert = require('node:assert/strict')
const { setTimeout: sleep } = require('node:timers/promises')
const { LockError, LockLostError } = require('../../index.js')

/** How much a loaded machine may add to any duration, in milliseconds. */
const TIMING_SLACK = 3000

/** The key terms that distinguish the two causes in the message of a LockLostError. */
const REVOKED_MESSAGE = /deleted/
const EXPIRED_MESSAGE = /expired/

/**
 * The four basic methods, each with a promise and with a callback. Each call has its own
 * `resource`.
 */
const CALLS = Object.entries({
  acquire: (locks, resource, ...callback) => locks.acquire(resource, ...callback),
  releaseLock: (locks, resource, ...callback) =>
    locks.releaseLock(resource, 'some-id', ...callback),
  extendLock: (locks, resource, ...callback) =>
    locks.extendLock(resource, 'some-id', 5, ...callback),
  getAcquiredLock: (locks, resource, ...callback) => locks.getAcquiredLock(resource, ...callback),
}).flatMap(([method, call]) => [
  {
    name: `${method} with a promise`,
    resource: `${method}-promise`,
    start: (locks) => call(locks, `${method}-promise`),
  },
  {
    name: `${method} with a callback`,
    resource: `${method}-callback`,
    start: (locks) => fromCallback((callback) => call(locks, `${method}-callback`, callback)),
  },
])

/** Turns a call with a callback into a promise. The callback must not get both an error and a value. */
function fromCallback(start) {
  return new Promise((resolve, reject) => {
    start((...outcome) => {
      const [error, value] = outcome
      if (error === null) resolve(value)
      else if (value === undefined) reject(error)
      else reject(new assert.AssertionError({ message: 'the callback got an error and a value' }))
    })
  })
}

/**
 * Waits for a call to fail, and returns its error. A value fails the test.
 *
 * @param {Promise<unknown>} call
 * @param {number} limit milliseconds within which it must end, plus `TIMING_SLACK`
 */
async function failure(call, limit) {
  const started = performance.now()
  const outcome = await Promise.race([
    call.then(
      (value) => ({ value }),
      (error) => ({ error }),
    ),
    sleep(limit + TIMING_SLACK + 4000, { late: true }, { ref: false }),
  ])
  const elapsed = Math.round(performance.now() - started)

  assert.ok(!('value' in outcome), `the call returned ${outcome.value} instead of failing`)
  assert.ok(
    !outcome.late && elapsed <= limit + TIMING_SLACK,
    `the call took ${elapsed} ms; the limit is ${limit} ms`,
  )
  return outcome.error
}

/**
 * Asserts that `error` is a LockError with these details. `cause` is the code of its cause, or a pattern for
 * the cause's message.
 */
function assertLockError(error, { code, redisCode, cause, resource }) {
  assert.ok(error instanceof LockError, `not a LockError: ${error?.stack ?? error}`)
  assert.ok(error instanceof Error)
  assert.equal(error.name, 'LockError')
  assert.equal(error.code, code, error.message)
  assert.equal(error.redisCode, redisCode)
  assert.equal(error.resource, resource)
  assert.ok(error.cause instanceof Error, 'the error has no cause')
  if (cause instanceof RegExp) assert.match(error.cause.message, cause)
  else assert.equal(error.cause.code, cause, error.cause.message)
}

/** Asserts that `reason` is a LockLostError for `resource`. */
function assertLost(reason, resource = 'a') {
  assert.ok(reason instanceof LockLostError, String(reason))
  assert.ok(reason instanceof LockError)
  assert.equal(reason.name, 'LockLostError')
  assert.equal(reason.code, 'ERR_LOCK_LOST')
  assert.equal(reason.resource, resource)
}

/**
 * Polls until `check` returns a truthy value, and returns that value.
 *
 * @param {() => unknown} check
 * @param {string} what describes the condition in the timeout message
 * @param {number} [within] milliseconds
 */
async function eventually(check, what, within = 15000) {
  const end = performance.now() + within
  for (;;) {
    const result = await check()
    if (result) return result
    assert.ok(performance.now() < end, `not within ${within} ms: ${what}`)
    await sleep(10)
  }
}

module.exports = {
  fromCallback,
  CALLS,
  TIMING_SLACK,
  REVOKED_MESSAGE,
  EXPIRED_MESSAGE,
  failure,
  assertLockError,
  assertLost,
  eventually,
}
