'use strict'

// The counters and histograms behind `stats()`.
//
// Counting has no measurable cost. JavaScript counts where a call completes anyway. Rust knows when
// each lock was granted, so the result of a release includes the hold time. Held and lost locks are
// counted on demand.

/** The upper bounds of all histograms' buckets, in milliseconds; the last bucket has none. */
const BOUNDS = Object.freeze([
  1, 2, 5, 10, 20, 50, 100, 200, 500, 1e3, 2e3, 5e3, 10e3, 20e3, 50e3, 100e3, 200e3, 500e3, 1e6,
])

/** Counts durations by bucket. */
class Histogram {
  #counts = Array.from({ length: BOUNDS.length + 1 }, () => 0)
  #sum = 0

  /** @param {number} milliseconds */
  add(milliseconds) {
    let bucket = 0
    while (milliseconds > BOUNDS[bucket]) bucket += 1
    this.#counts[bucket] += 1
    this.#sum += milliseconds
  }

  snapshot() {
    const counts = [...this.#counts]
    const count = counts.reduce((sum, count) => sum + count, 0)
    return { bounds: [...BOUNDS], counts, count, sum: this.#sum }
  }
}

/** Counts the outcomes of one manager's calls. */
class Stats {
  taken = 0
  failed = 0
  aborted = 0
  released = 0
  extended = 0
  /** Locks lost in lockers that the manager has since detached from. */
  lostInDetachedLockers = 0
  #acquired = 0
  #wait = new Histogram()
  #hold = new Histogram()

  /** @param {number} waited   in milliseconds */
  acquire(waited) {
    this.#acquired += 1
    this.#wait.add(waited)
  }

  /** @param {number} held   in milliseconds; negative if it was acquired elsewhere */
  release(held) {
    this.released += 1
    if (held >= 0) this.#hold.add(held)
  }

  /**
   * @param {number} waiting   pending acquire calls
   * @param {{ held: number, lost: number }} counts   of this manager's locks
   */
  snapshot(waiting, { held, lost }) {
    const { taken, failed, aborted, released, extended } = this
    return {
      acquired: this.#acquired,
      taken,
      failed,
      aborted,
      waiting,
      released,
      extended,
      lost: this.lostInDetachedLockers + lost,
      held,
      wait: this.#wait.snapshot(),
      hold: this.#hold.snapshot(),
    }
  }
}

module.exports = { Stats }
