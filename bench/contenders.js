'use strict'

// The libraries under test, with their settings. Each uses its default retry delay, and gives up
// only in a workload with a timeout. To add one, list it in package.json, here and in its workloads.

const path = require('node:path')

/**
 * @typedef {object} Contender
 * @property {string} [label] in the published tables, if that is not its id
 * @property {string} [library] its npm package
 * @property {boolean} [usesIoredis] with auto-pipelining if the workload has it
 * @property {string} [otherClient] what it uses instead, for a chart whose subtitle names ioredis
 * @property {(source: any, options: { checkout?: string } & import('./worker.js').Usage) => Client | Promise<Client>} connect
 *   `source` is a URL, or for some contenders a list of URLs or the settings of a Cluster
 *
 * @typedef {object} Client has either `acquire` and `release`, or `using` and `isHeld`
 * @property {(name: string) => Promise<any>} [acquire] waits until it has the lock
 * @property {(lock: any) => Promise<unknown>} [release]
 * @property {(name: string, work: Function, ttl?: number) => Promise<unknown>} [using] holds and
 *   renews the lock while `work` runs
 * @property {(error: Error) => boolean} [isBusy] whether `using` gave up waiting
 * @property {any} [redis] the ioredis client that the library was given
 * @property {(argument: any) => boolean} [isHeld] whether the library reports the lock as held,
 *   given the argument that `work` received
 */

/** The default of dist-lock, in milliseconds. */
const TTL = 30_000

const [VERSION_2_RETRY_DELAY, REDLOCK_RETRY_DELAY] = [50, 200]

const ROOT = path.join(__dirname, '..')

/** @type {Record<string, Contender>} */
const CONTENDERS = {
  acquire: {
    label: 'dist-lock `acquire`',
    connect(url, { checkout = ROOT }) {
      const locks = require(checkout)(url)
      return { acquire: (name) => locks.acquire(name), release: (lock) => lock.release() }
    },
  },

  request: {
    label: 'dist-lock `request`',
    connect(url, { checkout = ROOT }) {
      const locks = require(checkout)(url)
      return {
        using: (name, work, ttl) =>
          ttl ? locks.request(name, { ttl }, work) : locks.request(name, work),
        isHeld: (lock) => lock.state === 'held',
      }
    },
  },

  'request-signal': {
    label: 'dist-lock `request`',
    connect(source, { checkout = ROOT, permits, inTurn, timeout = 2000 }) {
      const locks = require(checkout)(source)
      const options = { timeout, ...(permits && { permits }), ...(inTurn && { inTurn }) }
      return {
        isBusy: (error) => error.name === 'TimeoutError',
        using: (name, work) =>
          locks.request(name, options, (lock) => {
            lock.signal.throwIfAborted()
            return work(lock)
          }),
      }
    },
  },

  'drop-in': {
    label: 'dist-lock `acquire`',
    usesIoredis: true,
    connect: (source, { checkout = ROOT, ...usage }) =>
      withCallbacks(require(checkout), connectIoredis(source, usage)),
  },

  'version-2': {
    label: 'version 2',
    library: 'dist-lock-2',
    otherClient: 'node-redis 3',
    connect(url, { timeout }) {
      const options = timeout && { maxRetries: timeout / VERSION_2_RETRY_DELAY }
      return withCallbacks(require('dist-lock-2'), require('redis-3').createClient(url), options)
    },
  },

  'version-2-ioredis': {
    label: 'version 2',
    library: 'dist-lock-2',
    usesIoredis: true,
    connect: (source, usage) =>
      withCallbacks(require('dist-lock-2'), connectIoredis(source, usage)),
  },

  redlock: {
    label: 'redlock',
    library: 'redlock',
    usesIoredis: true,
    connect(url, usage) {
      const redlock = connectRedlock(url, usage)
      return {
        acquire: (name) => redlock.acquire([name], TTL, { retryCount: -1 }),
        release: (lock) => lock.release(),
      }
    },
  },

  'redlock-using': {
    label: 'redlock',
    library: 'redlock',
    usesIoredis: true,
    connect(source, { timeout, ...usage }) {
      const redlock = connectRedlock(source, usage)
      const retryCount = timeout ? timeout / REDLOCK_RETRY_DELAY : -1
      return {
        isBusy: (error) => error.name === 'ExecutionError',
        using: (name, work, ttl = TTL) =>
          redlock.using(Array.isArray(name) ? name : [name], ttl, { retryCount }, work),
        isHeld: (signal) => !signal.aborted,
      }
    },
  },

  'redis-semaphore': {
    label: 'redis-semaphore',
    library: 'redis-semaphore',
    usesIoredis: true,
    connect(url, usage) {
      const { Mutex } = require('redis-semaphore')
      const client = connectIoredis(url, usage)
      // Renewal is off, as it is in the other libraries' acquire.
      const options = { lockTimeout: TTL, acquireTimeout: Infinity, refreshInterval: 0 }
      return {
        async acquire(name) {
          const mutex = new Mutex(client, name, options)
          await mutex.acquire()
          return mutex
        },
        release: (mutex) => mutex.release(),
      }
    },
  },

  'redis-semaphore-refresh': {
    label: 'redis-semaphore',
    library: 'redis-semaphore',
    usesIoredis: true,
    connect: withRefresh,
  },

  // Shows what auto-pipelining does.
  'redis-semaphore-unpipelined': {
    label: 'redis-semaphore, default ioredis',
    library: 'redis-semaphore',
    connect: (source, usage) => withRefresh(source, { ...usage, isAutoPipelined: false }),
  },

  'ioredis-lock': {
    library: '@microfleet/ioredis-lock',
    usesIoredis: true,
    async connect(url, usage) {
      const { createLock } = await import('@microfleet/ioredis-lock')
      const client = connectIoredis(url, usage)
      const options = { timeout: TTL, retries: Infinity, delay: 50, jitter: 1.2 }
      return {
        acquire: (name) => createLock(client, options).acquire(name),
        release: (lock) => lock.release(),
      }
    },
  },

  'redlock-universal': {
    library: 'redlock-universal',
    async connect(url) {
      const { createLock, NodeRedisAdapter } = require('redlock-universal')
      // node-redis is the faster of its clients, and "lean" is its fastest mode.
      const options = {
        adapter: new NodeRedisAdapter(await connectNodeRedis(url)),
        performance: 'lean',
        ttl: TTL,
        retryDelay: 100,
        retryAttempts: Number.MAX_SAFE_INTEGER,
      }
      return {
        async acquire(key) {
          const lock = createLock({ ...options, key })
          return { lock, handle: await lock.acquire() }
        },
        release: ({ lock, handle }) => lock.release(handle),
      }
    },
  },

  'simple-redis-mutex': {
    library: 'simple-redis-mutex',
    async connect(url) {
      const { lock } = require('simple-redis-mutex')
      const client = await connectNodeRedis(url)
      return { acquire: (name) => lock(client, name), release: (release) => release() }
    },
  },

  // Not a library: it runs the whole uncontended workload itself.
  bare: { label: 'bare client', connect: (url) => require('./bare.js').connect(url) },
}

/** Uses the API of version 2. */
function withCallbacks(distLock, redis, options) {
  const locks = distLock(redis, options)
  // Not util.promisify, which would be slow to call for each lock.
  return {
    redis,
    acquire: (name) =>
      new Promise((resolve, reject) => {
        locks.acquire(name, (error, lock) => (error ? reject(error) : resolve(lock)))
      }),
    release: (lock) =>
      new Promise((resolve, reject) => {
        lock.release((error) => (error ? reject(error) : resolve()))
      }),
  }
}

/** Uses redis-semaphore with renewal: its `Semaphore` for permits, its `RedlockMutex` for several servers, or its `Mutex`. */
function withRefresh(source, { permits, timeout = Infinity, ...usage }) {
  const { Mutex, RedlockMutex, Semaphore, TimeoutError } = require('redis-semaphore')
  const clients = [source].flat().map((url) => connectIoredis(url, usage))
  const onLockLost = () => {} // The default ends the process.
  const create = (name, options) => {
    if (permits) return new Semaphore(clients[0], name, permits, options)
    if (clients.length > 1) return new RedlockMutex(clients, name, options)
    return new Mutex(clients[0], name, options)
  }
  return {
    isBusy: (error) => error instanceof TimeoutError,
    async using(name, work, lockTimeout = TTL) {
      const mutex = create(name, { lockTimeout, acquireTimeout: timeout, onLockLost })
      await mutex.acquire()
      try {
        return await work(mutex)
      } finally {
        await mutex.release()
      }
    },
    isHeld: (mutex) => mutex.isAcquired,
  }
}

function connectIoredis(source, { isAutoPipelined = false }) {
  const Redis = require('ioredis')
  const options = { enableAutoPipelining: isAutoPipelined }
  return source.cluster ? new Redis.Cluster(source.cluster, options) : new Redis(source, options)
}

function connectNodeRedis(url) {
  return require('redis').createClient({ url }).connect()
}

function connectRedlock(urls, usage) {
  const { default: Redlock } = require('redlock')
  const clients = [urls].flat().map((url) => connectIoredis(url, usage))
  // The settings from its README.
  return new Redlock(clients, {
    retryDelay: REDLOCK_RETRY_DELAY,
    retryJitter: 200,
  })
}

/** The contenders that use this package. */
const OURS = ['acquire', 'request', 'request-signal', 'drop-in']

module.exports = { CONTENDERS, OURS }
