'use strict'

/** Prevents programs from calling the constructor. */
const CONSTRUCTOR_KEY = Symbol('made by request')

/**
 * The lock passed to the callback of `request`: the web's `Lock`, plus the members of a distributed
 * lock.
 */
class WebLock {
  /** The class name in the Web Locks API. */
  static name = 'Lock'

  #name
  #mode
  #lock
  #monitor

  constructor(key, name, mode, lock, monitor) {
    if (key !== CONSTRUCTOR_KEY) throw new TypeError('Illegal constructor')
    this.#name = name
    this.#mode = mode
    this.#lock = lock
    this.#monitor = monitor
    // `extend` also works unbound, as on any other lock.
    Object.defineProperty(this, 'extend', {
      value: this.extend.bind(this),
      writable: true,
      configurable: true,
    })
  }

  /** @internal */
  static of(name, mode, lock, monitor) {
    return new WebLock(CONSTRUCTOR_KEY, name, mode, lock, monitor)
  }

  get name() {
    return this.#name
  }

  get mode() {
    return this.#mode
  }

  get fencingToken() {
    return this.#lock.fencingToken
  }

  get remaining() {
    return this.#lock.remaining
  }

  get state() {
    // Rust drops its record after the request has ended, so the monitor remembers a loss.
    return ['gone', 'over'].includes(this.#monitor.how) ? 'lost' : this.#lock.state
  }

  get signal() {
    return this.#monitor.signal
  }

  extend(milliseconds) {
    return this.#lock.extend(milliseconds)
  }
}

for (const name of ['name', 'mode', 'fencingToken', 'remaining', 'state', 'signal', 'extend']) {
  Object.defineProperty(WebLock.prototype, name, { enumerable: true })
}

Object.defineProperty(WebLock.prototype, Symbol.toStringTag, { value: 'Lock', configurable: true })

module.exports = { WebLock }
