'use strict'

// A program that uses every method, option and class of a release. It runs on that release and on the current
// version, and `calls.test.js` compares the outcomes. `later-calls.js` has what was added after 8f13efd.

const { subscribe } = require('node:diagnostics_channel')
const { promisify } = require('node:util')
const { LATER_CALLS } = require('./later-calls.js')

/** Each call gets its own manager and lock name, plus `distLock`, `source` and the URLs of real `servers`. */
const CALLS = {
  'a manager made with new': ({ distLock, source, name }) => new distLock(source).acquire(name),
  'a manager for an address': ({ distLock, servers, name }) =>
    distLock(new URL(servers[0])).acquire(name),
  'a manager for settings': ({ distLock, servers, name }) => {
    const { hostname: host, port } = new URL(servers[0])
    return distLock({ host, port: Number(port), db: 1 }).acquire(name)
  },
  'a manager for several servers': async ({ distLock, servers, name }) => {
    const locks = distLock(servers)
    return [await locks.acquire(name), (await locks.info()).mode]
  },
  'a manager for a client of ioredis': async ({ distLock, servers, name }) => {
    const { Redis } = require('ioredis-5')
    const client = new Redis(servers[0], { keyPrefix: 'prefix:' })
    return [await distLock(client).acquire(name), await client.quit()]
  },
  'a manager for a client of redis': async ({ distLock, servers, name }) => {
    const client = await require('redis-5').createClient({ url: servers[0] }).connect()
    return [await distLock(client).acquire(name), await client.quit()]
  },
  'a manager with credentials from functions': async ({ distLock, servers, name }) => {
    const { hostname: host, port } = new URL(servers[0])
    const user = { username: 'default', password: 'any' }
    const open = (settings) => distLock({ host, port: Number(port), ...settings })
    return [
      await open({ ...user, password: () => user.password }).acquire(name),
      await open({ credentials: async () => user }).acquire(`${name}:2`),
    ]
  },
  'a source that cannot be read': ({ distLock }) => distLock(7),
  'a LockError': ({ distLock }) => {
    const details = { code: 'ERR_LOCK_REDIS', resource: 'a', redisCode: 'OOM', wanted: 1, got: 0 }
    const error = new distLock.LockError('text', { ...details, cause: new Error('cause') })
    return [error instanceof distLock.LockError, error.message, error.cause.message, { ...error }]
  },
  'a LockLostError': ({ distLock }) => {
    const { LockError, LockLostError } = distLock
    const errors = ['gone', 'over'].map((reason) => new LockLostError('a', reason))
    return errors.map((error) => [
      error instanceof LockError,
      error.name,
      error.code,
      error.resource,
    ])
  },

  acquire: ({ locks, name }) => locks.acquire(name),
  'acquire with an owner': ({ locks, name }) => locks.acquire(name, 'me'),
  'acquire with a callback': ({ locks, name }) => promisify(locks.acquire)(name),
  'acquire with an owner and a callback': ({ locks, name }) => promisify(locks.acquire)(name, 'me'),
  'acquire with options and a callback': ({ locks, name }) =>
    promisify(locks.acquire)(name, { owner: 'me' }),
  'acquire a busy lock': async ({ locks, name }) => {
    await locks.acquire(name)
    return [
      await locks.acquire(name, { timeout: 0 }),
      await locks.acquire(name, { timeout: 600 }),
      await locks.acquire(name, { maxRetries: 0 }),
      await locks.acquire(name, { maxRetries: 2, retryDelay: 5 }),
    ]
  },
  'acquire several': ({ locks, name }) => locks.acquire([name, `${name}:2`], 'me'),
  'acquire several with a callback': ({ locks, name }) =>
    promisify(locks.acquire)([name, `${name}:2`]),
  'acquire several in turn': ({ locks, name }) =>
    locks.acquire([name, `${name}:2`], { inTurn: true }),
  'acquire several behind another call, without a queue': async ({ distLock, servers, name }) => {
    const locks = distLock(servers)
    const first = locks.acquire(name)
    const all = locks.acquire([name, `${name}:2`], { timeout: 500 }).catch((error) => error)
    return [await first, await all]
  },
  'acquire a name twice at once': ({ locks, name }) => locks.acquire([name, name]),
  'acquire nothing': ({ locks }) => locks.acquire(''),
  'acquire until a signal': async ({ locks, name }) => {
    await locks.acquire(name)
    return locks.acquire(name, { signal: AbortSignal.timeout(20) })
  },

  'release and extend': async ({ locks, name }) => {
    const lock = await locks.acquire(name)
    const { release, extend } = lock
    const outcomes = [await extend(50000), lock.ttl, lock.state, await release(), lock.state]
    return [...outcomes, lock.ttl, lock.remaining, await extend(50000), await release()]
  },
  'release and extend with callbacks': async ({ locks, name }) => {
    const lock = await locks.acquire(name)
    const extended = await promisify(lock.extend)(50000)
    return [extended, await promisify(lock.release)(), await promisify(lock.release)()]
  },
  'release and extend several': async ({ locks, name }) => {
    const all = await locks.acquire([name, `${name}:2`])
    const [extend, release] = [all.extend, all.release].map((method) => promisify(method.bind(all)))
    const outcomes = [await all.extend(50000), await extend(60000), all.state]
    return [...outcomes, await all.release(), await release(), all.state]
  },
  'extend by an invalid time': async ({ locks, name }) => (await locks.acquire(name)).extend(0),
  'releaseLock and extendLock': async ({ locks, name }) => {
    const { id } = await locks.acquire(name)
    return [
      await locks.extendLock(name, id, 50000),
      await promisify(locks.extendLock)(name, 'another', 50000),
      await promisify(locks.releaseLock)(name, 'another'),
      await locks.releaseLock(name, id),
      await locks.releaseLock(name, id),
    ]
  },
  getAcquiredLock: async ({ locks, name }) => {
    const before = await locks.getAcquiredLock(name)
    await locks.acquire(name, 'me')
    const lock = await promisify(locks.getAcquiredLock)(name)
    return [before, lock, await lock.extend(50000), await lock.release()]
  },
  forceRelease: async ({ locks, name }) => {
    const lock = await locks.acquire(name)
    const { signal } = lock
    const lost = new Promise((resolve) => (signal.onabort = resolve))
    const outcomes = [await locks.forceRelease(name), await promisify(locks.forceRelease)(name)]
    await lost
    return [...outcomes, lock.state, signal.reason]
  },
  info: async ({ locks }) => [await locks.info(), await promisify(locks.info)()],
  stats: async ({ locks, name }) => {
    await (await locks.acquire(name)).release()
    return locks.stats()
  },
  close: async ({ locks, name }) => {
    const lock = await locks.acquire(name)
    await locks.close({ release: true })
    await locks.close()
    return [lock.state, await locks.acquire(name).catch((error) => error)]
  },
  'the end of a block': async ({ locks, name }) => {
    const [lock, all] = [await locks.acquire(name), await locks.acquire([`${name}:2`])]
    const asyncDispose = Symbol.asyncDispose ?? Symbol.for('nodejs.asyncDispose')
    for (const ending of [lock, all, locks]) await ending[asyncDispose]()
    return [lock.state, all.state]
  },

  request: ({ locks, name }) => locks.request(name, (lock) => [lock, lock.extend(50000)]),
  'request with options': ({ locks, name }) => {
    const numbers = { ttl: 5000, retryDelay: 10, timeout: 5000, maxHold: 50000 }
    const options = { mode: 'shared', owner: 'me', signal: AbortSignal.timeout(60000), ...numbers }
    return locks.request(name, options, () => locks.query())
  },
  'request a busy lock': ({ locks, name }) =>
    locks.request(name, async () => [
      await locks.request(name, { ifAvailable: true }, (lock) => lock),
      await locks.request(name, { timeout: 600 }, () => 'held').catch((error) => error),
    ]),
  'request a lock that is then stolen': async ({ locks, name }) => {
    let stealing
    const revoked = locks.request(name, () => {
      stealing = locks.request(name, { steal: true }, () => 'stolen')
      return new Promise(() => {})
    })
    return [await revoked.catch((error) => error), await stealing]
  },
  'request with a callback that fails': ({ locks, name }) =>
    locks.request(name, () => {
      throw new RangeError('mine')
    }),
  'request a reserved name': ({ locks }) => locks.request('-a', () => {}),
  'request with options that exclude each other': ({ locks, name }) =>
    locks.request(name, { steal: true, ifAvailable: true }, () => {}),
  query: async ({ locks, name }) => {
    await locks.acquire(name, { owner: 'me', permits: 1 })
    const waiting = locks.acquire(name, { owner: 'you', permits: 1 })
    const { held, pending } = await locks.query()
    await locks.forceRelease(name)
    await waiting
    const isOurs = held.concat(pending).map(({ clientId }) => clientId === locks.clientId)
    return [held, pending, isOurs]
  },

  diagnostics: async ({ locks, name }) => {
    const received = []
    const events = ['start', 'end', 'asyncStart', 'asyncEnd']
    const channels = ['grant', 'release', 'extend', 'lost'].map((event) => `dist-lock:${event}`)
    for (const event of events) channels.push(`tracing:dist-lock:acquire:${event}`)
    for (const channel of channels) {
      subscribe(channel, (message) => {
        if (message.resource === name) received.push([channel, { ...message }])
      })
    }
    const lock = await locks.acquire(name)
    await lock.extend(50000)
    await lock.release()
    return received
  },
}

/** A valid and an invalid value for each option of a manager and of an acquire. */
const OPTIONS = {
  ttl: [5000, 0],
  retryDelay: [10, 'soon'],
  maxRetries: [3, 'many'],
  keyPrefix: ['mine:', 5],
  connectTimeout: [5000, -1],
  commandTimeout: [2000, -1],
  nodeTimeout: [300, -1],
  failoverSettleTime: [10, -1],
  minReplicas: [0, -1],
  replicaTimeout: [100, -1],
  autoExtend: [true, 'yes'],
  maxHold: [60000, -1],
}
const ACQUIRE_OPTIONS = {
  ...{ ttl: OPTIONS.ttl, retryDelay: OPTIONS.retryDelay, maxRetries: OPTIONS.maxRetries },
  ...{ autoExtend: OPTIONS.autoExtend, maxHold: OPTIONS.maxHold },
  owner: ['me', 7],
  mode: ['shared', 'together'],
  permits: [3, 0],
  timeout: [1000, -1],
  signal: [new AbortController().signal, AbortSignal.abort()],
}

for (const [option, values] of Object.entries(OPTIONS)) {
  for (const value of values) {
    CALLS[`a manager with ${option}: ${value}`] = ({ distLock, source, name }) =>
      distLock(source, { [option]: value }).acquire(name)
  }
}
for (const [option, values] of Object.entries(ACQUIRE_OPTIONS)) {
  for (const value of values) {
    const kind = value instanceof AbortSignal ? `aborted ${value.aborted}` : value
    CALLS[`acquire with ${option}: ${kind}`] = ({ locks, name }) =>
      locks.acquire(name, { [option]: value })
  }
}

/**
 * Makes all calls in sequence and returns their outcomes as JSON.
 *
 * @param {string[]} releases   the names of the releases whose additions are used
 */
async function makeCalls({ distLock }, source, servers, releases) {
  const calls = Object.assign({}, CALLS, ...releases.map((release) => LATER_CALLS[release]))
  const outcomes = {}
  for (const [name, call] of Object.entries(calls)) {
    const locks = distLock(source)
    try {
      outcomes[name] = outline(await call({ distLock, source, servers, locks, name }))
    } catch (error) {
      outcomes[name] = { thrown: outline(error) }
    }
    await locks.close({ release: true })
  }
  return outcomes
}

/** Properties that differ between runs. Only their type is compared. */
const VOLATILE_KEYS =
  /^(id|clientId|fencingToken|remaining|age|acquireDelay|waited|held|sum|counts)$/

/** Normalises a value for comparison: volatile values become their type, and inherited properties are included. */
function outline(value, key = '') {
  if (typeof value === 'function') return 'a function'
  if (value === undefined) return 'undefined'
  if (typeof value !== 'object' || value === null)
    return VOLATILE_KEYS.test(key) ? typeof value : value
  if (value instanceof AbortSignal) return `a signal, aborted: ${value.aborted}`
  if (value instanceof Promise) return 'a promise'
  if (Array.isArray(value)) return value.map((item) => outline(item, key))
  // Messages may be reworded.
  if (value instanceof Error || value instanceof DOMException) {
    const { name, code, resource, redisCode } = value
    // An error may gain a `resource`, as any object may gain a property.
    return outline({ name, code, redisCode, ...('resource' in value && { resource }) })
  }
  const names = [...Object.getOwnPropertyNames(value), ...inheritedNames(value)]
  return Object.fromEntries(names.map((name) => [name, outline(value[name], name)]))
}

/** Returns the names of the properties that an object inherits from its classes. */
function inheritedNames(value) {
  const prototype = Object.getPrototypeOf(value)
  if (!prototype || prototype === Object.prototype) return []
  const names = Object.getOwnPropertyNames(prototype).filter((name) => name !== 'constructor')
  return [...names, ...inheritedNames(prototype)]
}

module.exports = { makeCalls }
