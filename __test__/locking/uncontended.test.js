'use strict'

// A program whose parts share no lock, and let go of each before they ask for it again, gets every lock at once:
// whatever else it does in the same tick, and however it lets go. `SEED=7` runs one seed again, `SEEDS=1000` so many.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { setTimeout: sleep, setImmediate: turn } = require('node:timers/promises')
const distLock = require('../../index.js')
const { Random } = require('../faults/random.js')
const { fromCallback } = require('../support/outcome.js')
const { sharedRedis } = require('../support/redis.js')

/** How many parts a program has, and how often each of them takes a lock. */
const PARTS = 8
const TIMES = 25

const redis = sharedRedis()

for (const seed of seeds()) {
  for (const store of ['Redis', 'memory']) {
    test(`who is alone with its locks always gets them, in ${store} (seed ${seed})`, async () => {
      const url = store === 'memory' ? `memory:alone-${seed}` : redis.url
      const managers = [distLock(url), distLock(url)]
      const chance = new Random(seed)
      const parts = Array.from(
        { length: PARTS },
        (_, number) => new Part(chance.fork(), url, managers, `${seed}.${number}`),
      )
      const ended = await Promise.allSettled(parts.map((part) => part.run()))
      for (const { reason } of ended) assert.ifError(reason)

      const { held, pending } = await managers[0].query()
      const left = [...held, ...pending].filter(({ name }) => name.startsWith(`${seed}.`))
      assert.deepEqual(left, [], 'something was left behind')
    })
  }
}

test('whoever looks at a lock behind its release does not see it, whatever else is under way', async () => {
  const [locks, other] = [distLock(redis.url), distLock(redis.url)]
  const chance = new Random(1)
  const busy = await other.acquire('looks:busy', { autoExtend: true })
  for (let time = 0; time < 500; time++) {
    const lock = await locks.acquire('looks:own')
    const controller = new AbortController()
    const { signal } = controller
    const others = [assert.rejects(locks.acquire('looks:busy', { timeout: 5000, signal }))]
    await shortPause(chance)
    others.push(locks.getAcquiredLock('looks:other'))
    await shortPause(chance)
    controller.abort()
    await shortPause(chance)
    others.push(locks.acquire('looks:other').then((more) => more.release()))
    others.push(lock.release())
    await shortPause(chance)
    assert.equal(await locks.getAcquiredLock('looks:own'), null)
    await Promise.all(others)
  }
  await busy.release()
})

/** Lets what is due come first, or part of it. */
function shortPause(chance) {
  return chance.oneOf([() => {}, () => new Promise(process.nextTick), () => turn()])()
}

function seeds() {
  const { SEED, SEEDS } = process.env
  if (SEED) return [Number(SEED)]
  const first = SEEDS ? Date.now() % 1e9 : 1
  return Array.from({ length: Number(SEEDS ?? 3) }, (_, number) => first + number)
}

/** A part of a program, with names of its own. */
class Part {
  #history = []
  /** What it has begun and not waited for. */
  #begun = []

  constructor(chance, url, managers, number) {
    this.chance = chance
    this.url = url
    this.managers = managers
    this.names = ['a', 'b', 'c'].map((letter) => `${number}${letter}`)
  }

  async run() {
    try {
      for (let time = 0; time < TIMES; time++) {
        await this.chance
          .oneOf([
            this.takes,
            this.takesInCallback,
            this.requests,
            this.takesSeveral,
            this.givesUp,
            this.looks,
            this.closes,
            this.takesAway,
          ])
          .call(this)
        await this.pause()
      }
      for (const outcome of await Promise.all(this.#begun))
        assert.ok(outcome, 'nothing was released')
    } catch (error) {
      const last = this.#history.slice(-8).join('\n')
      throw new Error(`${error.message}, after\n${last}`, { cause: error })
    }
  }

  did(...words) {
    this.#history.push(
      words.map((word) => (typeof word === 'string' ? word : JSON.stringify(word))).join(' '),
    )
  }

  get manager() {
    const number = Math.floor(this.chance.next() * this.managers.length)
    this.did('manager', number)
    return this.managers[number]
  }

  /** How to ask for a lock that is free. */
  options() {
    const waits = this.chance.oneOf([{}, { timeout: 0 }, { maxRetries: 0 }, { timeout: 20000 }])
    const shares = this.chance.oneOf([{}, {}, { mode: 'shared' }, { permits: 2 }])
    return { ...waits, ...shares, ...(this.chance.is(0.3) && { autoExtend: true }) }
  }

  async takes() {
    const [name, options] = [this.chance.oneOf(this.names), this.options()]
    this.did('acquire', name, options)
    const lock = await this.manager.acquire(name, options)
    this.has(lock)
    await this.pause()
    await this.letsGo(lock, name)
  }

  /** Asks once more in the callback itself. */
  async takesInCallback() {
    const [name, first, second] = [this.chance.oneOf(this.names), this.options(), this.options()]
    const [one, other] = [this.manager, this.manager]
    this.did('acquire in a callback', name, first, second)
    const lock = await fromCallback((callback) =>
      one.acquire(name, first, (error, lock) => {
        if (error || !lock) return callback(error, lock)
        this.#begun.push(lock.release())
        other.acquire(name, second, callback)
      }),
    )
    this.has(lock)
    await this.letsGo(lock, name)
  }

  async requests() {
    const name = this.chance.oneOf(this.names)
    const options = this.chance.oneOf([
      {},
      { ifAvailable: true },
      { mode: 'shared', ifAvailable: true },
      { permits: 3 },
    ])
    this.did('request', name, options)
    await this.manager.request(name, options, async (lock) => {
      this.has(lock)
      await this.pause()
    })
  }

  async takesSeveral() {
    const names = this.names.filter(() => this.chance.is(0.7))
    if (names.length === 0) return
    const options = this.chance.oneOf([
      {},
      { timeout: 0 },
      { timeout: 20000 },
      { inTurn: true },
      { inTurn: true, timeout: 0 },
    ])
    this.did('acquire', names, options)
    const locks = await this.manager.acquire(names, options)
    this.has(locks)
    await this.pause()
    await this.letsGo(locks)
  }

  /** Aborts a call at any moment. If it was not answered by then, nothing is left of it. */
  async givesUp() {
    const [name, options] = [this.chance.oneOf(this.names), this.options()]
    const controller = new AbortController()
    const { signal } = controller
    this.did('acquire and abort', name, options)
    let answer
    const ended = new Promise((resolve) => {
      this.manager.acquire(name, { ...options, signal }, (error, lock) => {
        answer = { error, lock }
        resolve()
      })
    })
    await this.pause()
    controller.abort()
    if (answer !== undefined) {
      this.did('was answered before')
      this.has(answer.lock)
      return this.letsGo(answer.lock, name)
    }
    this.#begun.push(ended.then(() => answer.error === signal.reason))
  }

  /** What it sees is what it has done, whether that was answered or not. */
  async looks() {
    const [name, options] = [this.chance.oneOf(this.names), this.options()]
    this.did('acquire and look', name, options)
    const lock = await this.manager.acquire(name, options)
    this.has(lock)
    const seen = await this.manager.getAcquiredLock(name)
    assert.equal(seen?.id, lock.id)
    await this.letsGo(lock, name)
    assert.equal(await this.manager.getAcquiredLock(name), null)
  }

  /** Lets go of a lock with a manager of its own. */
  async closes() {
    const [name, options] = [this.chance.oneOf(this.names), this.options()]
    this.did('acquire and close', name, options)
    const own = distLock(this.url)
    this.has(await own.acquire(name, options))
    await this.pause()
    this.#begun.push(own.close({ release: true }).then(() => true))
  }

  async takesAway() {
    const name = this.chance.oneOf(this.names)
    this.did('acquire and take away', name)
    const lock = await this.manager.acquire(name)
    this.has(lock)
    if (this.chance.is(0.5)) {
      assert.equal(await this.manager.forceRelease(name), true)
      return
    }
    await this.manager.request(name, { steal: true }, (lock) => this.has(lock))
  }

  has(lock) {
    assert.ok(lock, `it was told that ${JSON.stringify(lock)}`)
  }

  /** From here on, the lock is free for whoever asks. */
  async letsGo(lock, name) {
    const released =
      name && this.chance.is(0.3) ? this.manager.releaseLock(name, lock.id) : lock.release()
    this.#begun.push(released)
    if (this.chance.is(0.3)) await released
  }

  async pause() {
    const kind = this.chance.next()
    if (kind < 0.8) await shortPause(this.chance)
    else if (kind < 0.95) await sleep(this.chance.between(0, 4))
    else for (const end = performance.now() + this.chance.between(0, 30); performance.now() < end;);
  }
}
