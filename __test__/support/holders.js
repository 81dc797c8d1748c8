'use strict'

const assert = require('node:assert/strict')
const { once } = require('node:events')
const distLock = require('../..')
const { TIMING_SLACK, eventually } = require('./outcome.js')

let count = 0

/**
 * Two managers that share a unique key prefix on `redis`, so that tests can run concurrently. They
 * have separate connections, as if they were in two processes. `options` apply only to `locks`.
 */
function twoManagers(t, redis, options) {
  const keyPrefix = `lock:${++count}:`
  const locks = distLock(redis.url, { keyPrefix, ...options })
  const other = distLock(`unix://${redis.path}`, { keyPrefix })
  t.after(() => Promise.all([locks.close(), other.close()]))
  const pttl = (name) => redis.command('PTTL', keyPrefix + name)
  return { locks, other, keyPrefix, pttl }
}

/** Asserts that a key expires `duration` ms after some moment between `since` and now. */
async function assertExpiry(pttl, duration, since) {
  const left = await pttl
  const elapsed = performance.now() - since
  // A TTL update is computed before it is sent, so its delay adds to the expiry.
  const isRight =
    left >= duration - elapsed - 2 && left <= duration + Math.min(elapsed, TIMING_SLACK)
  assert.ok(isRight, `${left} ms of ${duration} ms are left after ${elapsed} ms`)
}

/** Resolves with the reason of a signal once it has aborted. */
async function aborted(signal) {
  if (!signal.aborted) await once(signal, 'abort')
  return signal.reason
}

/** Asserts that a promise has not settled after a round trip of `locks` to its backend. */
async function assertPending(promise, locks) {
  const roundTrip = locks.getAcquiredLock('unused').then(() => 'pending')
  const settled = promise.then(
    () => 'fulfilled',
    () => 'rejected',
  )
  assert.equal(await Promise.race([settled, roundTrip]), 'pending')
}

/**
 * Waits until the key has this lock id on every server. `null` waits until the key is gone. A Redlock
 * call returns once a majority has replied, so call this before a test reads or changes one server.
 */
function waitForHolder(servers, id, key = 'lock:a') {
  const is = async () => {
    const ids = await Promise.all(servers.map((server) => server.command('HGET', key, 'id')))
    return ids.every((one) => one === id)
  }
  return eventually(is, `${key} held by ${id}`)
}

/** Asserts that an error of this type names the option, what was expected and what was given. */
function badOption(type, option, expected, given) {
  return (error) => {
    assert.equal(error.name, type.name, error.message)
    const [wanted, got] = error.message.split('; got ')
    assert.ok(wanted.includes(option), error.message)
    assert.match(wanted, expected)
    assert.match(got, given)
    return true
  }
}

/** Blocks the event loop without using the CPU. */
function block(milliseconds) {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, milliseconds)
}

/** A callback that must not be called. */
const never = () => assert.fail('the callback was called')

module.exports = {
  aborted,
  assertExpiry,
  assertPending,
  badOption,
  block,
  never,
  twoManagers,
  waitForHolder,
}
