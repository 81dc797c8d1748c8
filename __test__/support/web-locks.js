'use strict'

const assert = require('node:assert/strict')
const distLock = require('../..')
const { sharedRedis } = require('./redis.js')

/**
 * Runs Web Locks API tests on their own Redis. The memory backend needs no separate run: it uses
 * the same code, and tests/redis/conformance.rs compares it with Redis.
 *
 *     onRedis(({ open }) => {
 *       test('a request resolves with the result of its callback', async () => {
 *         assert.equal(await open().request('a', () => 'value'), 'value')
 *
 * @param {(store: { open: (options?: object) => any, openTwo: () => any[], source: () => string }) => void} tests
 *   `open` creates a manager with a unique key prefix, `openTwo` creates two that share one, and
 *   `source` returns the server's URL
 */
function onRedis(tests) {
  const redis = sharedRedis()
  const source = () => redis.url
  const open = (options) => distLock(source(), { keyPrefix: `${++number}:`, ...options })
  const openTwo = () => {
    const options = { keyPrefix: `${++number}:` }
    return [distLock(source(), options), distLock(source(), options)]
  }
  tests({ open, openTwo, source })
}

let number = 0

/** Unique options, which give a manager its own connection. */
const ownConnection = () => ({ connectTimeout: 9000 + ++number })

/** A promise with the functions that settle it. */
function deferred() {
  const parts = {}
  parts.promise = new Promise((resolve, reject) => Object.assign(parts, { open: resolve, reject }))
  return parts
}

/**
 * Requests a lock and resolves once it is held. `open` ends the callback; `done` is the request's
 * promise.
 */
async function hold(locks, name, options = {}) {
  const held = deferred()
  const end = deferred()
  const done = locks.request(name, options, (lock) => {
    held.open(lock)
    return end.promise
  })
  done.catch(held.reject)
  const lock = await held.promise
  return { lock, open: end.open, reject: end.reject, done }
}

const isAbort = (error) => {
  assert.ok(error instanceof DOMException)
  assert.equal(error.name, 'AbortError')
  assert.equal(error.code, 20)
  assert.equal(error.cause.code, 'ERR_LOCK_LOST')
  return true
}

const isFree = (locks, name) => locks.request(name, { ifAvailable: true }, (lock) => lock !== null)

module.exports = { onRedis, ownConnection, deferred, hold, isAbort, isFree }
