'use strict'

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { promisify } = require('node:util')
const { clientKinds } = require('./clients.js')
const { sharedRedis } = require('./redis.js')
const { distLocks, VERSIONS } = require('./versions.js')

/**
 * Runs the same tests on versions 2 and 3, to check that they behave alike.
 *
 *     const { each, same, differs } = bothVersions()
 *
 *     each('a lock is a hash', async ({ locks, redis }) => {
 *       await callAsync(locks.acquire, 'a')
 *       assert.equal(await redis.command('TYPE', 'lock:a'), 'hash')
 *     })
 *
 * @typedef {object} World the context of a test, created for each run with an empty Redis
 * @property {import('node:test').TestContext} t
 * @property {'version 2' | 'version 3'} version
 * @property {import('./clients.js').ClientKind} kind
 * @property {any} redis the server, see `redis.js`
 * @property {any} client
 * @property {any} distLock
 * @property {any} locks a manager on `client` with the default options
 * @property {(settings?: object) => any} open another client
 */

const KINDS = ['redis-0.12', 'redis-3.1', 'ioredis-5']

/** By default, ioredis waits 2 s for the server to close the connection. Tests need not wait. */
const LIMITS = { disconnectTimeout: 20 }

/**
 * Starts a Redis for the tests of a file, and returns three ways to define tests that run on it:
 *
 * - `each(title, scenario)`: the scenario passes on both versions
 * - `same(title, scenario)`: both versions return equal values
 * - `differs(title, scenario)`: version 2 behaves differently, so only version 3 is tested
 *
 * They run with all clients in `KINDS`, or those in `{ kinds }`.
 *
 * @param {object} [options] of `startRedis`
 */
function bothVersions(options) {
  const redis = sharedRedis(options)

  async function world(t, version, kind, settings) {
    await redis.command('FLUSHALL')
    const open = (own) =>
      kind.open(t, { host: '127.0.0.1', port: redis.port, ...LIMITS, ...settings, ...own })
    const client = open()
    const distLock = distLocks[version]
    return { t, version, kind, redis, client, distLock, open, locks: distLock(client) }
  }

  function each(title, scenario, { kinds = KINDS, versions = VERSIONS, settings } = {}) {
    for (const kind of named(kinds)) {
      for (const version of versions) {
        test(`${version} on ${kind.name}: ${title}`, async (t) => {
          await scenario(await world(t, version, kind, settings))
        })
      }
    }
  }

  function same(title, scenario, { kinds = KINDS, settings } = {}) {
    for (const kind of named(kinds)) {
      test(`both versions on ${kind.name}: ${title}`, async (t) => {
        const results = []
        for (const version of VERSIONS) {
          const result = await scenario(await world(t, version, kind, settings))
          await drainCallbacks()
          results.push(result)
        }

        assert.deepEqual(results[1], results[0])
      })
    }
  }

  function differs(title, scenario, options) {
    each(title, scenario, { ...options, versions: ['version 3'] })
  }

  return { each, same, differs }
}

function named(kinds) {
  return clientKinds.filter(({ name }) => kinds.includes(name))
}

/** Calls a method that takes a callback, and returns a promise. */
function callAsync(method, ...args) {
  return promisify(method)(...args)
}

/**
 * Records the observable behaviour of a call as comparable plain data: its return value or
 * exception, and every invocation of its callback.
 *
 *     await recordCall((callback) => locks.acquire('a', callback))
 *
 * @param {(callback: Function) => unknown} call
 * @param {(...args: any[]) => unknown} [body] of the callback
 */
async function recordCall(call, body = () => 'what the callback returned') {
  const view = { calls: [] }
  let returned = false
  await new Promise((resolve) => {
    function callback(...args) {
      view.calls.push({ args: args.map(normalize), sync: !returned, this: this })
      resolve()
      return body(...args)
    }
    try {
      view.returned = normalize(call(callback))
    } catch (error) {
      view.threw = normalize(error)
      resolve()
    }
    returned = true
  })
  await drainCallbacks()
  return view
}

/** Waits long enough for a callback that is called twice to be called again. */
async function drainCallbacks() {
  for (let turn = 0; turn < 3; turn++) await new Promise(setImmediate)
}

const ID = /^c[a-z0-9]{24}$/
const REDIS_ERRORS =
  /\b(WRONGTYPE|READONLY|OOM|NOPERM|NOAUTH|value is not an integer|invalid expire time)\b/

/** Replaces the parts of a value that vary between runs. A Redis error is reduced to its code. */
function normalize(value) {
  if (value instanceof Error) {
    const redisError = REDIS_ERRORS.exec(value.message)
    if (redisError) return `refused by Redis: ${redisError[1]}`
    return `${value.constructor.name}: ${value.message}`
  }
  if (typeof value?.release !== 'function') return value

  const fields = Object.entries(value).map(([name, field]) => {
    if (name === 'id' && ID.test(field)) return [name, 'an id']
    // Computed in version 2, measured in version 3.
    if (name === 'acquireDelay' && field >= 0) return [name, 'a time']
    return [name, typeof field === 'function' ? 'a function' : field]
  })
  return { aLock: fields }
}

module.exports = { bothVersions, callAsync, recordCall, normalize, drainCallbacks, ID, KINDS }
