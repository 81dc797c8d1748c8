'use strict'

const { now } = require('./clock.js')

/** A loss seen this many milliseconds before the lease ends is not an expiry, since holders check every 2 ms. */
const EARLY = 200

/** The allowance on every time limit for a loaded machine, in milliseconds. */
const TIMING_SLACK = 2500

/**
 * The events that the processes logged in one run, and the checks of the guarantees.
 *
 * A `hold` is an interval in which a process definitely considered its lease valid: from the grant to the
 * last check that found `lock.remaining` above 0. An overlap of two holds is therefore a real violation,
 * however inaccurate timers were.
 */
class History {
  calls = []
  holds = []
  #open = new Map()
  #grants = new Map()
  /** The intervals in which each process was paused. */
  #pauses = new Map()
  #log

  /** @param {(event: object) => void} [log]   receives every event, in order of arrival */
  constructor(log = () => {}) {
    this.#log = log
  }

  /** Adds an event from a process. */
  add(process, event) {
    this.#log({ process, ...event })
    const key = `${process} ${event.number}`
    if (event.is === 'call') this.#open.set(key, { process, ...event })
    if (event.is === 'end') {
      const call = this.#open.get(key)
      this.#open.delete(key)
      this.calls.push({ ...call, ended: event.at, outcome: event.outcome })
    }
    if (event.is === 'grant') this.#grants.set(event.id, { process, ...event, to: event.from })
    if (event.is === 'hold') {
      this.#grants.delete(event.id)
      this.holds.push({ process, ...event })
    }
  }

  paused(process, from, to) {
    this.#log({ process, is: 'pause', from, to })
    this.#pauses.set(process, [...(this.#pauses.get(process) ?? []), { from, to }])
  }

  /** Logs the start or end of a fault, or another event that helps to read the log. */
  note(is, more) {
    this.#log({ is, at: now(), ...more })
  }

  /** Records that a process was killed. The outcome of its pending calls is unknown. */
  killed(process) {
    this.#log({ process, is: 'killed' })
    for (const [key, call] of this.#open) if (call.process === process) this.#open.delete(key)
  }

  /** All holds, including the known part of those of killed processes. */
  get allHolds() {
    return this.#holdsFrom(0)
  }

  #holdsFrom(first) {
    const all = [...this.holds.slice(first), ...this.#grants.values()]
    const known = all.filter(({ how }) => how !== 'late')
    return known.sort((one, other) => one.from - other.from)
  }

  /** The number of calls and holds recorded so far. */
  get checkpoint() {
    return { calls: this.calls.length, holds: this.holds.length }
  }

  /** Pairs of holds of the same lock that overlap. */
  overlaps() {
    const found = []
    for (const holds of this.#byName()) {
      let last
      for (const hold of holds) {
        if (last && hold.from < last.to) found.push([last, hold])
        if (!last || hold.to > last.to) last = hold
      }
    }
    return found
  }

  /** Holds whose holder was notified of a loss before the lease expired. */
  lost() {
    return this.holds.filter(({ how, seen, until }) => how === 'over' && until - seen > EARLY)
  }

  /** Pairs in which an acquire that started after another's grant did not get a larger fencing token. */
  tokenRegressions() {
    const found = []
    for (const holds of this.#byName()) {
      let largest
      for (const hold of holds) {
        if (hold.token === undefined) continue
        if (largest && hold.token <= largest.token && hold.began > largest.from) {
          found.push([largest, hold])
        }
        if (!largest || hold.token > largest.token) largest = hold
      }
    }
    return found
  }

  /** Calls that have not ended. */
  hung() {
    return [...this.#open.values()]
  }

  /** Calls that exceeded their time limit, not counting pauses of their process. */
  late() {
    return this.calls.filter(({ process, at, ended, limit }) => {
      if (limit === undefined) return false
      return ended - at - this.#pausedWithin(process, at, ended) > limit + TIMING_SLACK
    })
  }

  /**
   * The longest time from `moment` until one of the requested `names` was granted. Passing the `checkpoint`
   * taken at that moment skips older events, so that this method does not stall the trial's proxies.
   */
  recovery(names, moment, checkpoint = { calls: 0, holds: 0 }) {
    const grants = this.#holdsFrom(checkpoint.holds).filter(({ from }) => from > moment)
    const calls = [...this.calls.slice(checkpoint.calls), ...this.#open.values()]
    const isWanted = (name) =>
      calls.some((call) => call.name === name && (call.ended ?? Infinity) > moment)
    const after = (name) => grants.find((hold) => hold.name === name)?.from - moment
    const all = names.filter(isWanted).map(after)
    return all.some(Number.isNaN) ? Infinity : Math.max(0, ...all)
  }

  outcomes() {
    const counts = {}
    for (const { method, outcome } of this.calls) {
      const name = outcome.startsWith('ERR') ? outcome : `${method}: ${outcome}`
      counts[name] = (counts[name] ?? 0) + 1
    }
    return counts
  }

  #byName() {
    const byName = new Map()
    for (const hold of this.allHolds) {
      byName.set(hold.name, [...(byName.get(hold.name) ?? []), hold])
    }
    return byName.values()
  }

  #pausedWithin(process, from, to) {
    const within = (pause) => Math.max(0, Math.min(pause.to, to) - Math.max(pause.from, from))
    return (this.#pauses.get(process) ?? []).reduce((sum, pause) => sum + within(pause), 0)
  }
}

module.exports = { History, TIMING_SLACK }
