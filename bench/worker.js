'use strict'

// A child process that uses one contender. `session.js` starts it and calls the functions in TASKS.
// All durations are in milliseconds.

const { once } = require('node:events')
const http = require('node:http')
const { setTimeout: sleep } = require('node:timers/promises')
const { now, spin, threadCpuTime } = require('./clock.js')
const { CONTENDERS } = require('./contenders.js')
const { jainIndex, median, sum } = require('./statistics.js')

/**
 * @typedef {object} Usage   how a workload uses its locks. By default, the HTTP server takes a mutex on a new name
 * @property {boolean} [isList] two new names in one call
 * @property {boolean} [isOneName] all requests use the same name
 * @property {number} [permits]
 * @property {boolean} [inTurn]
 * @property {number} [timeout] calls give up after about this long
 * @property {boolean} [isAutoPipelined] ioredis has `enableAutoPipelining`
 * @property {boolean} [writes] the work is a GET and a SET through the lock's client, instead of a timer
 */

/** @type {import('./contenders.js').Client} */
let client
/** @type {Usage} */
let usage

/** The locks that this process holds until it ends. */
const held = []

/** Keeps unfinished calls from being garbage collected. */
const pending = []

let requests = 0

const server = http.createServer(async (request, response) => {
  const number = requests++
  const name = `bench:${usage.isOneName ? 0 : number}`
  const work = usage.writes ? () => increment(`value:${number % 1000}`) : () => sleep(1)
  await withLockAsync(usage.isList ? [name, `${name}:b`] : name, work)
  response.end('done')
})

async function increment(key) {
  await client.redis.set(key, Number(await client.redis.get(key)) + 1)
}

const TASKS = {
  async connect({ name, source, checkout, ...options }) {
    usage = options.usage ?? {}
    client = await CONTENDERS[name].connect(source, { checkout, ...usage })
  },

  /** Returns the URL of the HTTP server. */
  async listen() {
    if (!server.listening) await once(server.listen(0, '127.0.0.1'), 'listening')
    return `http://127.0.0.1:${server.address().port}/`
  },

  serverCounters() {
    const { user, system } = process.cpuUsage()
    return { requests, cpu: user + system, loopCpu: threadCpuTime() }
  },

  /** Each of `inFlight` callers acquires and releases its own lock in a loop. */
  async uncontended({ inFlight, duration }) {
    if (client.uncontended) return client.uncontended({ inFlight, duration })

    const latencies = []
    const start = performance.now()
    await concurrently(inFlight, async (caller) => {
      const name = `bench:${caller}`
      for (let before = performance.now(); before < start + duration;) {
        await withLock(name, doNothing)
        const after = performance.now()
        latencies.push(after - before)
        before = after
      }
    })
    const seconds = (performance.now() - start) / 1000
    return { rate: latencies.length / seconds, latency: median(latencies) }
  },

  /** A 1 ms timer starts calls for distinct names, each of which holds its lock across a timer. */
  async service({ count, holdFor }) {
    const [calls, latencies] = [[], []]
    const call = async (name) => {
      const start = performance.now()
      const work = () => {
        latencies.push(performance.now() - start)
        return sleep(holdFor)
      }
      await withLockAsync(name, work)
    }
    const before = process.cpuUsage()
    await new Promise((resolve) => {
      const timer = setInterval(() => {
        if (calls.push(call(`bench:${calls.length}`)) === count) resolve(clearInterval(timer))
      }, 1)
    })
    await Promise.all(calls)
    const { user, system } = process.cpuUsage(before)
    return { cpu: (user + system) / count, latency: median(latencies) }
  },

  /** Starts each call at its time after `start`. Returns how long each waited for its lock, or until it gave up. */
  arrive({ arrivals, start, holdFor }) {
    const call = async ({ at, names }) => {
      await sleep(Math.max(start + at - now(), 0))
      const calledAt = now()
      let grantedAt
      try {
        await withLockAsync(names, () => {
          grantedAt = now()
          return sleep(holdFor)
        })
      } catch (error) {
        if (grantedAt || !client.isBusy?.(error)) throw error
      }
      return { waited: (grantedAt ?? now()) - calledAt, isGranted: Boolean(grantedAt) }
    }
    return Promise.all(arrivals.map(call))
  },

  /** All callers acquire and release the same lock in a loop, until the process ends. */
  async contended({ callers, warmUp, duration }) {
    const grants = Array.from({ length: callers }, () => 0)
    concurrently(callers, async (caller) => {
      const count = () => grants[caller]++
      for (;;) await withLock('bench:0', count)
    })
    await sleep(warmUp)

    const before = sum(grants)
    const start = performance.now()
    await sleep(duration)
    const seconds = (performance.now() - start) / 1000
    // Fairness includes the warm-up, so that each of 1,000 callers can have had several grants.
    return { rate: (sum(grants) - before) / seconds, jain: jainIndex(grants) }
  },

  /**
   * One caller takes a lock in a loop until the time `end`. Returns the times of each call; the last
   * one may still be waiting.
   */
  async compete({ holdFor, end }) {
    const calls = []
    const loop = async () => {
      while (now() < end) {
        const call = { started: now() }
        calls.push(call)
        await withLock('bench:0', () => {
          call.granted = now()
          spin(holdFor)
          call.released = now()
        })
      }
    }
    await Promise.race([loop(), sleep(end - now())])
    return calls
  },

  /** Acquires `count` locks, at most 1,000 at a time. */
  async hold({ count, ttl }) {
    let next = 0
    await concurrently(1000, async () => {
      while (next < count) await acquireAndKeep(`bench:${next++}`, ttl)
    })
  },

  /** Starts `count` calls in one tick, spread over `locks` locks that another process holds. */
  wait({ count, locks }) {
    for (let index = 0; index < count; index++) {
      pending.push(acquireAndKeep(`bench:${index % locks}`))
    }
  },

  countHeld: () => held.length,

  /** Blocks the event loop. Returns whether the library then reports its first lock as held. */
  block({ duration }) {
    spin(duration)
    return client.isHeld(held[0])
  },

  /** Returns the resident memory in bytes, after garbage collection. */
  async memory() {
    globalThis.gc()
    await sleep(100) // V8 returns free pages in the background.
    globalThis.gc()
    return process.memoryUsage.rss()
  },
}

function doNothing() {}

function concurrently(count, run) {
  return Promise.all(Array.from({ length: count }, (_, index) => run(index)))
}

/** Calls the synchronous function `work` while holding the lock. */
function withLock(name, work) {
  return client.using ? client.using(name, work) : acquireAndRelease(name, work)
}

/** Awaits `work` while holding the lock. */
async function withLockAsync(name, work) {
  if (client.using) return await client.using(name, work)
  const lock = await client.acquire(name)
  if (!lock && usage.timeout) return
  await work()
  await client.release(lock)
}

async function acquireAndRelease(name, work) {
  const lock = await client.acquire(name)
  if (!lock) throw new Error(`gave up waiting for ${name}`)
  work()
  await client.release(lock)
}

function acquireAndKeep(name, ttl) {
  if (!client.using) return client.acquire(name).then(keep)
  return new Promise((resolve, reject) => {
    // The promise never settles. Its resolver is kept, as pending I/O would keep it.
    const work = (lock) => new Promise((finish) => resolve(keep(lock, finish)))
    client.using(name, work, ttl).catch(reject)
  })
}

function keep(lock, finish) {
  if (!lock) throw new Error('gave up waiting')
  held.push(lock)
  if (finish) pending.push(finish)
}

// Any error ends this process, which fails the run.
process.on('message', async ({ task, options }) => {
  process.send({ result: await TASKS[task](options) })
})
process.on('disconnect', () => process.exit())
