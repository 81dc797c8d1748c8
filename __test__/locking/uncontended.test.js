'use strict'

// A randomized test: an uncontended acquire always succeeds at once, whatever else the program does
// in the same tick and however it released the lock before. `SEED=7` reruns one seed, and
// `SEEDS=1000` runs that many.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { setTimeout: sleep, setImmediate: turn } = require('node:timers/promises')
const distLock = require('../../index.js')
const { Random } = require('../faults/random.js')
const { fromCallback } = require('../support/outcome.js')
const { sharedRedis } = require('../support/redis.js')

/** The number of concurrent actors, and the number of actions that each performs. */
const ACTORS = 8
const ROUNDS = 25

const redis = sharedRedis()

for (const seed of seeds()) {
  for (const backend of ['Redis', 'memory']) {
    test(`an uncontended acquire always succeeds in ${backend} (seed ${seed})`, async () => {
      const url = backend === 'memory' ? `memory:alone-${seed}` : redis.url
      const managers = [distLock(url), distLock(url)]
      const random = new Random(seed)
      const actors = Array.from(
        { length: ACTORS },
        (_, number) => new Actor(random.fork(), url, managers, `${seed}.${number}`),
      )
      const ended = await Promise.allSettled(actors.map((actor) => actor.run()))
      for (const { reason } of ended) assert.ifError(reason)

      const { held, pending } = await managers[0].query()
      const left = [...held, ...pending].filter(({ name }) => name.startsWith(`${seed}.`))
      assert.deepEqual(left, [], 'something was left behind')
    })
  }
}

test('getAcquiredLock after a release never sees the lock, whatever else is in flight', async () => {
  const [locks, other] = [distLock(redis.url), distLock(redis.url)]
  const random = new Random(1)
  const busy = await other.acquire('looks:busy', { autoExtend: true })
  for (let time = 0; time < 500; time++) {
    const lock = await locks.acquire('looks:own')
    const controller = new AbortController()
    const { signal } = controller
    const others = [assert.rejects(locks.acquire('looks:busy', { timeout: 5000, signal }))]
    await shortPause(random)
    others.push(locks.getAcquiredLock('looks:other'))
    await shortPause(random)
    controller.abort()
    await shortPause(random)
    others.push(locks.acquire('looks:other').then((more) => more.release()))
    others.push(lock.release())
    await shortPause(random)
    assert.equal(await locks.getAcquiredLock('looks:own'), null)
    await Promise.all(others)
  }
  await busy.release()
})

/** Yields for a microtask, a tick or one turn of the event loop, at random. */
function shortPause(random) {
  return random.oneOf([() => {}, () => new Promise(process.nextTick), () => turn()])()
}

function seeds() {
  const { SEED, SEEDS } = process.env
  if (SEED) return [Number(SEED)]
  const first = SEEDS ? Date.now() % 1e9 : 1
  return Array.from({ length: Number(SEEDS ?? 3) }, (_, number) => first + number)
}

/** An independent part of a program, with its own lock names. */
class Actor {
  #history = []
  /** Operations that were started but not awaited. */
  #inFlight = []

  constructor(random, url, managers, number) {
    this.random = random
    this.url = url
    this.managers = managers
    this.names = ['a', 'b', 'c'].map((letter) => `${number}${letter}`)
  }

  async run() {
    try {
      for (let time = 0; time < ROUNDS; time++) {
        await this.random
          .oneOf([
            this.acquires,
            this.acquiresInCallback,
            this.requests,
            this.acquiresMultiLock,
            this.aborts,
            this.reads,
            this.closes,
            this.revokes,
          ])
          .call(this)
        await this.pause()
      }
      for (const outcome of await Promise.all(this.#inFlight))
        assert.ok(outcome, 'nothing was released')
    } catch (error) {
      const last = this.#history.slice(-8).join('\n')
      throw new Error(`${error.message}, after\n${last}`, { cause: error })
    }
  }

  log(...words) {
    this.#history.push(
      words.map((word) => (typeof word === 'string' ? word : JSON.stringify(word))).join(' '),
    )
  }

  get manager() {
    const number = Math.floor(this.random.next() * this.managers.length)
    this.log('manager', number)
    return this.managers[number]
  }

  /** Random acquire options. */
  options() {
    const waits = this.random.oneOf([{}, { timeout: 0 }, { maxRetries: 0 }, { timeout: 20000 }])
    const shares = this.random.oneOf([{}, {}, { mode: 'shared' }, { permits: 2 }])
    return { ...waits, ...shares, ...(this.random.is(0.3) && { autoExtend: true }) }
  }

  async acquires() {
    const [name, options] = [this.random.oneOf(this.names), this.options()]
    this.log('acquire', name, options)
    const lock = await this.manager.acquire(name, options)
    this.assertAcquired(lock)
    await this.pause()
    await this.startRelease(lock, name)
  }

  /** Releases and acquires again from inside the callback. */
  async acquiresInCallback() {
    const [name, first, second] = [this.random.oneOf(this.names), this.options(), this.options()]
    const [one, other] = [this.manager, this.manager]
    this.log('acquire in a callback', name, first, second)
    const lock = await fromCallback((callback) =>
      one.acquire(name, first, (error, lock) => {
        if (error || !lock) return callback(error, lock)
        this.#inFlight.push(lock.release())
        other.acquire(name, second, callback)
      }),
    )
    this.assertAcquired(lock)
    await this.startRelease(lock, name)
  }

  async requests() {
    const name = this.random.oneOf(this.names)
    const options = this.random.oneOf([
      {},
      { ifAvailable: true },
      { mode: 'shared', ifAvailable: true },
      { permits: 3 },
    ])
    this.log('request', name, options)
    await this.manager.request(name, options, async (lock) => {
      this.assertAcquired(lock)
      await this.pause()
    })
  }

  async acquiresMultiLock() {
    const names = this.names.filter(() => this.random.is(0.7))
    if (names.length === 0) return
    const options = this.random.oneOf([
      {},
      { timeout: 0 },
      { timeout: 20000 },
      { inTurn: true },
      { inTurn: true, timeout: 0 },
    ])
    this.log('acquire', names, options)
    const locks = await this.manager.acquire(names, options)
    this.assertAcquired(locks)
    await this.pause()
    await this.startRelease(locks)
  }

  /**
   * Aborts an acquire at a random moment. If it has not completed by then, it must leave nothing
   * behind.
   */
  async aborts() {
    const [name, options] = [this.random.oneOf(this.names), this.options()]
    const controller = new AbortController()
    const { signal } = controller
    this.log('acquire and abort', name, options)
    let result
    const ended = new Promise((resolve) => {
      this.manager.acquire(name, { ...options, signal }, (error, lock) => {
        result = { error, lock }
        resolve()
      })
    })
    await this.pause()
    controller.abort()
    if (result !== undefined) {
      this.log('completed before the abort')
      this.assertAcquired(result.lock)
      return this.startRelease(result.lock, name)
    }
    this.#inFlight.push(ended.then(() => result.error === signal.reason))
  }

  /** A read reflects the actor's own earlier calls, even those still in flight. */
  async reads() {
    const [name, options] = [this.random.oneOf(this.names), this.options()]
    this.log('acquire and look', name, options)
    const lock = await this.manager.acquire(name, options)
    this.assertAcquired(lock)
    const seen = await this.manager.getAcquiredLock(name)
    assert.equal(seen?.id, lock.id)
    await this.startRelease(lock, name)
    assert.equal(await this.manager.getAcquiredLock(name), null)
  }

  /** Releases a lock by closing a separate manager. */
  async closes() {
    const [name, options] = [this.random.oneOf(this.names), this.options()]
    this.log('acquire and close', name, options)
    const own = distLock(this.url)
    this.assertAcquired(await own.acquire(name, options))
    await this.pause()
    this.#inFlight.push(own.close({ release: true }).then(() => true))
  }

  async revokes() {
    const name = this.random.oneOf(this.names)
    this.log('acquire and revoke', name)
    const lock = await this.manager.acquire(name)
    this.assertAcquired(lock)
    if (this.random.is(0.5)) {
      assert.equal(await this.manager.forceRelease(name), true)
      return
    }
    await this.manager.request(name, { steal: true }, (lock) => this.assertAcquired(lock))
  }

  assertAcquired(lock) {
    assert.ok(lock, `the acquire returned ${JSON.stringify(lock)}`)
  }

  /** Starts a release. Any later acquire must find the lock free. */
  async startRelease(lock, name) {
    const released =
      name && this.random.is(0.3) ? this.manager.releaseLock(name, lock.id) : lock.release()
    this.#inFlight.push(released)
    if (this.random.is(0.3)) await released
  }

  async pause() {
    const kind = this.random.next()
    if (kind < 0.8) await shortPause(this.random)
    else if (kind < 0.95) await sleep(this.random.between(0, 4))
    else for (const end = performance.now() + this.random.between(0, 30); performance.now() < end;);
  }
}
