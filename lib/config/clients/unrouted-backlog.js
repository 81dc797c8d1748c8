// @ts-check
'use strict'

// Waits until a Cluster client has given its commands a node, for `backlog.js`. The client keeps
// them in closures while it waits for the slot map or for a retry, so only their presence is known.

const { SHORT_WAIT } = require('./connection-backlog.js')

/**
 * Milliseconds without unrouted commands after which the client has recovered. While a shard is down,
 * its retry queue empties ten times a second.
 */
const RECOVERY_TIME = 1000

class UnroutedBacklog {
  #hasCommands
  /** @type {{ deadline: number, finish: () => void }[]} */
  #waits = []
  /**
   * When sweeps first and last found commands; `undefined` once the client has recovered.
   *
   * @type {{ first: number, last: number } | undefined}
   */
  #found

  /** @param {() => boolean} hasCommands */
  constructor(hasCommands) {
    this.#hasCommands = hasCommands
  }

  get hasWaits() {
    return this.#waits.length > 0
  }

  /** Whether it needs further sweeps to detect the recovery. */
  get isRecovering() {
    return this.#found !== undefined
  }

  /** Whether there are unrouted commands, unless that has been so for longer than a release waits. */
  delaysReleases() {
    const found = this.#found
    return (found === undefined || found.last - found.first < SHORT_WAIT) && this.#hasCommands()
  }

  /**
   * @param {number} deadline
   * @param {() => unknown} next   called synchronously at the end of the wait, and then awaited
   */
  wait(deadline, next) {
    return new Promise((resolve) => this.#waits.push({ deadline, finish: () => resolve(next()) }))
  }

  /** @param {number} now */
  sweep(now) {
    if (this.#hasCommands()) this.#found = { first: this.#found?.first ?? now, last: now }
    else if (this.#found && now - this.#found.last >= RECOVERY_TIME) this.#found = undefined

    const isDelayed = this.delaysReleases()
    for (const wait of this.#waits.splice(0)) {
      if (isDelayed && now < wait.deadline) this.#waits.push(wait)
      else wait.finish()
    }
  }
}

module.exports = { UnroutedBacklog }
