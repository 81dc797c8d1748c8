'use strict'

// The calls of `calls.js` for the options and methods that came after 8f13efd, under the first release that has them.
// An outcome should differ if its option is ignored. Neither file covers the TLS settings, or what `retryDelay` does.

const { promisify } = require('node:util')

const TRY_ONCE = { timeout: 0 }

/** Blocks the event loop until the lock is lost, for ten seconds at most, and returns its state. */
function stall(lock) {
  const deadline = performance.now() + 10_000
  while (lock.state !== 'lost' && performance.now() < deadline) {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20)
  }
  return lock.state
}

/** Returns the state that `stall` saw in the callback of `start`, which rejects after a loss. */
async function stallInside(start) {
  let state
  await start((lock) => (state = stall(lock))).catch(() => {})
  return state
}

/** Returns the state that `stall` saw in one term of `lead`. Only `options` can end its lease. */
async function stallAsLeader({ distLock, source, name }, options) {
  const stop = new AbortController()
  let state
  await distLock(source, { maxStall: 600_000 }).lead(
    name,
    { ...options, signal: stop.signal },
    (lock) => {
      state = stall(lock)
      stop.abort()
    },
  )
  return state
}

/** Closes a manager inside a callback, and returns whether that keeps its lock. */
async function closeInside({ locks, name }, drain) {
  let closing
  const isHeld = await locks.request(name, (lock) => {
    closing = locks.close({ drain, release: true })
    return lock.extend(50_000)
  })
  return [isHeld, await closing]
}

const errorOf = (promise) => promise.catch((error) => error)

const LATER_CALLS = {
  '3c98cb6': {
    'the default and the named export': async ({ distLock, source, name }) => [
      await distLock.default(source).acquire(name),
      await distLock.distLock(source).acquire(`${name}:2`),
    ],
    'a manager for the options of a client': ({ distLock, servers, name }) =>
      distLock({ url: servers[0] }).acquire(name),
    'close with a callback': async ({ locks, name }) => {
      const lock = await locks.acquire(name)
      return [
        await promisify(locks.close)({ release: true }),
        lock.state,
        await promisify(locks.close)(),
      ]
    },
    'request with permits': ({ locks, name }) => {
      const options = { permits: 2, ifAvailable: true }
      const nest = (depth) =>
        locks.request(name, options, (lock) => (lock ? nest(depth + 1) : depth))
      return nest(0)
    },
  },

  '8f057bc': {
    reentrant: ({ distLock, source, name }) => {
      const locks = distLock(source, { reentrant: true })
      return locks.request(name, (outer) =>
        locks.request(name, TRY_ONCE, (inner) => [
          inner,
          inner.fencingToken === outer.fencingToken,
        ]),
      )
    },
    defaults: async ({ distLock, source, name }) => {
      const locks = distLock(source, { defaults: { owner: 'me', timeout: 0 } })
      // Without the default timeout, the signal ends the wait.
      const signal = AbortSignal.timeout(10_000)
      return [await locks.acquire(name), await errorOf(locks.acquire(name, { signal }))]
    },
    'a manager with maxStall': ({ distLock, source, name }) => {
      const locks = distLock(source, { ttl: 1000, maxStall: 100 })
      return stallInside((callback) => locks.request(name, callback))
    },
    'acquire with maxStall': async ({ locks, name }) =>
      stall(await locks.acquire(name, { ttl: 1000, autoExtend: true, maxStall: 100 })),
    'request with maxStall': ({ locks, name }) =>
      stallInside((callback) => locks.request(name, { ttl: 1000, maxStall: 100 }, callback)),
    'acquire with minHold': async ({ locks, name }) => {
      const lock = await locks.acquire(name, { minHold: 20_000 })
      return [await lock.release(), lock.state, await locks.acquire(name, TRY_ONCE)]
    },
    'request with minHold': async ({ locks, name }) => [
      await locks.request(name, { minHold: 20_000 }, (lock) => lock.state),
      await locks.acquire(name, TRY_ONCE),
    ],
    'request several': ({ locks, name }) =>
      locks.request([name, `${name}:2`], async (all) => [
        all,
        await locks.acquire(`${name}:2`, TRY_ONCE),
      ]),
    'request several in turn': ({ locks, name }) =>
      locks.request([name, `${name}:2`], { inTurn: true, mode: 'shared' }, (all) => all),
    lead: ({ locks, name }) =>
      locks.lead(name, { owner: 'me', retryDelay: 10 }, async (lock) => {
        const { owner } = await locks.getAcquiredLock(name)
        return [lock.name, lock.mode, lock.state, lock.signal.aborted, owner]
      }),
    'lead with an aborted signal': ({ locks, name }) =>
      locks.lead(name, { signal: AbortSignal.abort() }, () => 'led'),
    'lead with maxStall': (context) => stallAsLeader(context, { ttl: 1000, maxStall: 100 }),
    'lead with maxHold': (context) => stallAsLeader(context, { maxHold: 1000 }),
    'close with drain': (context) => closeInside(context, true),
    'close with a limit for the drain': (context) => closeInside(context, 50_000),
    'a reentrant request that would deadlock': ({ distLock, source, name }) => {
      const locks = distLock(source, { reentrant: true })
      return locks.request(name, { mode: 'shared' }, () =>
        locks.request(name, TRY_ONCE, () => 'held'),
      )
    },
    'the cause of a timeout': async ({ locks, name }) => {
      await locks.acquire(name)
      return (await errorOf(locks.request(name, TRY_ONCE, () => 'held'))).cause
    },
  },

  d8c0ac1: {
    'acquire with adopt': async ({ locks, name }) => {
      const { id, fencingToken } = await locks.acquire(name)
      const lock = await locks.acquire(name, { adopt: id, ...TRY_ONCE })
      return [lock, lock.fencingToken > fencingToken, await locks.releaseLock(name, id)]
    },
    'request with adopt': async ({ locks, name }) => {
      const { id } = await locks.acquire(name)
      return locks.request(name, { adopt: id, ...TRY_ONCE }, (lock) => lock)
    },
    mixedPermits: async ({ distLock, source, name }) => {
      const locks = distLock(source, { mixedPermits: true })
      await locks.acquire(name, { permits: 1 })
      return locks.acquire(name, { permits: 2, ...TRY_ONCE })
    },
    'the lock of a term that has ended': ({ locks, name }) => locks.lead(name, (lock) => lock),
    'request a Set': ({ locks, name }) => locks.request(new Set([name, `${name}:2`]), (all) => all),
    'query one name': async ({ locks, name }) => {
      await locks.acquire([name, `${name}:2`])
      return locks.query({ name })
    },
  },
}

module.exports = { LATER_CALLS }
