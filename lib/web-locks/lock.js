'use strict'

/** Keeps others from constructing one. */
const OURS = Symbol('made by request')

/** The lock passed to the callback of `request`: the web's `Lock`, and what only a lock in Redis has. */
class WebLock {
  /** Its name on the web. */
  static name = 'Lock'

  #name
  #mode
  #lock
  #end

  constructor(ours, name, mode, lock, end) {
    if (ours !== OURS) throw new TypeError('Illegal constructor')
    this.#name = name
    this.#mode = mode
    this.#lock = lock
    this.#end = end
    // It also works detached, as that of any lock.
    Object.defineProperty(this, 'extend', {
      value: this.extend.bind(this),
      writable: true,
      configurable: true,
    })
  }

  /** @internal */
  static of(name, mode, lock, end) {
    return new WebLock(OURS, name, mode, lock, end)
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
    // The core forgets a loss after a while.
    return ['gone', 'over'].includes(this.#end.how) ? 'lost' : this.#lock.state
  }

  get signal() {
    return this.#end.signal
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
