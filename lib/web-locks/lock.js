// @ts-check
'use strict'

// The objects that the callbacks of `request` and `lead` receive.

const { warnIgnored } = require('../diagnostics/warnings.js')
const { INSPECT, inspectAs } = require('../format/inspect.js')
const { LockGroup, signalSource } = require('../operations/lock-group.js')

/** @typedef {import('./loss-monitor.js').LossMonitor} LossMonitor */
/** @typedef {import('./options.js').Term} Term */

/** Prevents programs from calling the constructor. */
const CONSTRUCTOR_KEY = Symbol('made by request')

/** The web's `Lock`, plus the members of a distributed lock. */
class WebLock {
  #monitor
  #mode
  #term

  /**
   * @param {symbol} key
   * @param {LossMonitor} monitor
   * @param {string} mode
   * @param {Term} [term]
   */
  constructor(key, monitor, mode, term) {
    if (key !== CONSTRUCTOR_KEY) throw new TypeError('Illegal constructor')
    this.#monitor = monitor
    this.#mode = mode
    this.#term = term
    // `extend` also works unbound, as on any other lock.
    Object.defineProperty(this, 'extend', {
      value: this.extend.bind(this),
      writable: true,
      configurable: true,
    })
  }

  get name() {
    return this.#monitor.name
  }

  get mode() {
    return this.#mode
  }

  get fencingToken() {
    return this.#monitor.lock.fencingToken
  }

  get remaining() {
    return this.#monitor.lock.remaining
  }

  get state() {
    return this.#monitor.state
  }

  get signal() {
    // Reading it checks for a loss, which also aborts the term.
    const lossSignal = this.#monitor.signal
    const signal = this.#term?.signal?.() ?? lossSignal
    if (!signal.aborted) this.#monitor.warnIfReleased()
    return signal
  }

  /** @param {number} milliseconds */
  extend(milliseconds) {
    if (typeof arguments[1] === 'function') {
      warnIgnored(
        "extend() of a request's lock ignores a callback",
        'Use await lock.extend(milliseconds).',
      )
    }
    return this.#monitor.lock.extend(milliseconds)
  }

  /** @param {Parameters<typeof inspectAs>[3]} args */
  [INSPECT](...args) {
    return inspectAs('Lock', this, ['name', 'mode', 'state', 'fencingToken'], args)
  }
}

for (const name of ['name', 'mode', 'fencingToken', 'remaining', 'state', 'signal', 'extend']) {
  Object.defineProperty(WebLock.prototype, name, { enumerable: true })
}

// The class name in the Web Locks API.
Object.defineProperty(WebLock, 'name', { value: 'Lock' })
Object.defineProperty(WebLock.prototype, Symbol.toStringTag, { value: 'Lock', configurable: true })

/** The locks of a request for a list of names. */
class WebLocks extends LockGroup {
  /**
   * @param {WebLock[]} locks
   * @param {LossMonitor[]} monitors
   * @param {(Term | undefined)[]} [terms]
   */
  constructor(locks, monitors, terms) {
    const leases = monitors.map(({ lock }) => lock)
    // A leader's signal also aborts when its term ends, of which the monitor knows nothing.
    const sources = terms
      ? monitors.map((one, at) => (terms[at] ? signalSource(locks[at]) : one))
      : monitors
    super(locks, leases, sources)
    this.names = locks.map((lock) => lock.name)
  }

  /** @param {Parameters<typeof inspectAs>[3]} args */
  [INSPECT](...args) {
    return inspectAs('Locks', this, ['names', 'state', 'fencingToken'], args)
  }
}

/**
 * The argument of the callback of `request` or `lead`.
 *
 * @param {import('./options.js').Request} request
 * @param {LossMonitor[]} monitors   one for each name
 * @param {(Term | undefined)[]} [terms]   for each name, the term of the leader that holds it
 */
function argumentFor({ name, mode }, monitors, terms) {
  if (typeof name === 'string') return new WebLock(CONSTRUCTOR_KEY, monitors[0], mode, terms?.[0])
  const locks = monitors.map((one, at) => new WebLock(CONSTRUCTOR_KEY, one, mode, terms?.[at]))
  return new WebLocks(locks, monitors, terms)
}

module.exports = { argumentFor }
