'use strict'

const engine = require('../binding/engine.js')
const { Stats } = require('../diagnostics/stats.js')
const { closed } = require('../errors.js')
const { lockerFor } = require('../binding/lockers.js')
const { locksOf } = require('./locks.js')
const option = require('../config/options.js')
const { closeWith } = require('../operations/client-watch.js')

/** Tells apart the locks of managers that share a connection. */
let nextNumber = 0

/** The internals of a manager; programs use its `locks`. */
class Manager {
  /** Web Locks requests that wait for a lock or hold one. They release it even if the manager is closed. */
  requests = new Set()
  /** What gives locks back, or may have to. */
  unfinished = new Set()
  /** How the ids of its locks begin, with the current connection. */
  clientId = ''
  #options
  /** All lockers that may hold its locks. */
  #lockers = new Set()
  #locker
  /** The options of the last acquire without a signal. */
  #request

  /**
   * @param {import('../config/source.js').Source} source
   * @param {object} options   with the defaults filled in; read again at each call
   */
  constructor(source, options) {
    this.source = source
    this.number = nextNumber
    nextNumber = (nextNumber + 1) % 2 ** 32
    this.isClosed = false
    /** Fulfilled when its end has released its locks. */
    this.released = undefined
    this.stats = new Stats()
    this.#options = options
    this.locks = locksOf(this)
    closeWith(source)
  }

  get #keyPrefix() {
    return option.current(this.#options, 'keyPrefix')
  }

  /** Whether this may be what `distLock` has written into the options. */
  hasWritten(name, value) {
    if (name === 'keyPrefix') return value === this.#keyPrefix
    return name === 'maxRetries' && value === option.DEFAULTS.maxRetries
  }

  /** Joined as in version 2: a prefix of `null` becomes "null". */
  keyOf(resource) {
    return this.#keyPrefix + resource
  }

  resourceOf(key) {
    const prefix = String(this.#keyPrefix)
    return key.startsWith(prefix) ? key.slice(prefix.length) : key
  }

  statsSnapshot() {
    const isOurs = (call) => call?.manager === this && call.waits && !call.isCancelled
    const census = engine.census(this.lockers, this.number)
    return this.stats.snapshot(engine.calls.filter(isOurs).length, census)
  }

  /** Throws if the manager, or the client it was made from, is closed. */
  assertOpen(resource) {
    if (this.isClosed) throw closed(resource, 'the manager')
    if (this.source.closed()) throw closed(resource)
  }

  /** Keeps the lockers open until `work` has ended. */
  keepOpenFor(work) {
    this.unfinished.add(work)
    return work.finally(() => {
      this.unfinished.delete(work)
      this.detach()
    })
  }

  /** The same until a call has ended that has no signal. */
  keepOpenDuring(call) {
    this.keepOpenFor(new Promise((resolve) => (call.ended = resolve)))
  }

  /** Lets go of its lockers if it is closed and has nothing left to release. */
  detach() {
    if (!this.isClosed || this.unfinished.size > 0 || this.requests.size > 0) return
    for (const locker of this.#lockers) locker.detach(this)
  }

  /** The lockers that may hold its locks. */
  get lockers() {
    return [...this.#lockers]
  }

  /** Not always the same: the caller's client may have changed its database or password. */
  locker() {
    const settings = this.source.settings()
    const locker = this.#locker
    if (
      locker?.settings !== settings ||
      locker.isClosed ||
      !option.isSameConnection(this.#options, locker.options)
    ) {
      const options = option.connectionOptions(this.#options)
      this.#locker = this.#use(lockerFor(this.source, settings, options))
      this.#letGoOfIdle()
      this.clientId = engine.client(this.#locker.number, this.number)
    }
    return this.#locker
  }

  /** Where the lock with this id is held, or else where it would be acquired now. */
  lockerOf(id) {
    const now = this.locker()
    if (this.#lockers.size === 1) return now
    const isHeldIn = ({ number }) => engine.state(number, id) !== 'unknown'
    return [...this.#lockers].find(isHeldIn) ?? now
  }

  /** The locker in which a lock that was acquired in `locker` can be changed now. */
  reopen(locker) {
    if (this.source.closed()) return locker
    // A manager that is closed has let go of it, and the last of the others may do so at any time.
    if (!locker.isClosed) return this.isClosed ? this.#use(locker) : locker
    // It was closed with the manager, or with its client, which was opened again since.
    return this.#use(lockerFor(this.source, locker.settings, locker.options))
  }

  #use(locker) {
    this.#lockers.add(locker)
    locker.use(this)
    return locker
  }

  /** Otherwise each change of the client's password would leave a connection behind. */
  #letGoOfIdle() {
    // A release that waits for the client is no call yet.
    if (this.unfinished.size > 0) return
    for (const locker of this.#lockers) {
      const isCalled = (call) => call?.manager === this && call.locker === locker
      if (locker === this.#locker || engine.calls.some(isCalled)) continue
      if (this.#holdsOnlyIn(locker)) continue
      this.stats.lostBefore += engine.takeLost(locker.number, this.number)
      this.#lockers.delete(locker)
      locker.detach(this)
    }
  }

  /** Whether it holds locks that no other open locker knows. Two lockers know the same locks, or none in common. */
  #holdsOnlyIn(locker) {
    if (engine.census([locker], this.number).held === 0) return false
    const [[, id] = ['', '']] = engine.held(locker.number, this.number)
    const knowsIt = (other) => !other.isClosed && engine.state(other.number, id) !== 'unknown'
    return !this.lockers.some((other) => other !== locker && knowsIt(other))
  }

  /**
   * The options of one acquire, whose names have been checked: its own, or else the manager's. Equal ones are one object,
   * which must not be changed: each waiter keeps it.
   */
  requestOf(own) {
    const options = this.#options
    const { DEFAULTS, callOption } = option
    const request = {
      ttl: option.ttl(callOption(own?.ttl, options.ttl, DEFAULTS.ttl)),
      retryDelay: option.retryDelay(
        callOption(own?.retryDelay, options.retryDelay, DEFAULTS.retryDelay),
      ),
      maxRetries: option.maxRetries(
        callOption(own?.maxRetries, options.maxRetries, DEFAULTS.maxRetries),
      ),
      timeout: option.timeout(own?.timeout),
      autoExtend: option.boolean(
        'autoExtend',
        callOption(own?.autoExtend, options.autoExtend, DEFAULTS.autoExtend),
      ),
      maxHold: option.maxHold(callOption(own?.maxHold, options.maxHold, DEFAULTS.maxHold)),
      signal: option.signal(own?.signal),
      sharing: own === undefined ? option.EXCLUSIVE : option.lockMode(own),
    }
    if (request.signal !== undefined) return request
    if (!isSameRequest(this.#request, request)) this.#request = request
    return this.#request
  }
}

/** Name by name: a loop over the names would cost each lock a tenth more of this thread's time. */
function isSameRequest(
  last,
  { ttl, retryDelay, maxRetries, timeout, autoExtend, maxHold, sharing },
) {
  return (
    last?.ttl === ttl &&
    last.retryDelay === retryDelay &&
    last.maxRetries === maxRetries &&
    last.timeout === timeout &&
    last.autoExtend === autoExtend &&
    last.maxHold === maxHold &&
    last.sharing === sharing
  )
}

module.exports = { Manager }
