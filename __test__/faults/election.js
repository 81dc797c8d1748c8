'use strict'

const { setTimeout: sleep } = require('node:timers/promises')
const { now } = require('./clock.js')
const { Contenders } = require('./contenders.js')
const { History } = require('./history.js')

const CANDIDATES = 3

/** Three processes that call `lead`, and the record of who led when. */
class Election {
  #history
  #candidates
  #ttl

  /**
   * @param {import('./random.js').Random} random
   * @param {{ source: unknown, options: object, ttl: number }} data   for `candidate.js`
   * @param {(event: object) => void} [log]   receives every event
   */
  constructor(random, data, log) {
    this.#history = new History((event) => log?.({ group: 'candidates', ...event }))
    this.#candidates = new Contenders(this.#history, random, data, 'candidate.js')
    this.#ttl = data.ttl
    for (let number = 0; number < CANDIDATES; number++) this.#candidates.start()
  }

  /** The process that led last. */
  get #leader() {
    return this.#history.holds.at(-1)?.process
  }

  pauseLeader(milliseconds) {
    return this.#candidates.pauseOne(milliseconds, this.#leader)
  }

  replaceLeader() {
    return this.#candidates.replaceOne(this.#leader)
  }

  replaceAny() {
    return this.#candidates.replaceOne()
  }

  /**
   * Waits for a leader whose lease was granted or renewed after this call, because an older lease proves
   * nothing. Returns whether there was one within `limit` ms.
   */
  async hasLeaderWithin(limit) {
    const [since, { holds }] = [now(), this.#history]
    const first = holds.length
    const hasLeader = () => holds.slice(first).some(({ until }) => until > since + this.#ttl)
    while (!hasLeader() && now() < since + limit) {
      this.#candidates.assertAlive()
      await sleep(20)
    }
    return hasLeader()
  }

  /** Lets the candidates step down within `limit` ms, and returns the results. */
  async stop(limit) {
    const stuck = await this.#candidates.stop(limit)
    return {
      stuck,
      crashes: this.#candidates.crashes,
      overlaps: this.#history.overlaps(),
      terms: new Set(this.#history.holds.map(({ process, term }) => `${process} ${term}`)).size,
    }
  }

  kill() {
    this.#candidates.kill()
  }
}

module.exports = { Election }
