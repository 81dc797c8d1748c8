'use strict'

const engine = require('../binding/engine.js')
const { describeDatabase } = require('../config/address.js')
const { isSameDatabase } = require('../config/same-server.js')
const debugLog = require('../diagnostics/debug-log.js')
const { Stats } = require('../diagnostics/stats.js')
const { closed } = require('../errors.js')
const { lockerFor } = require('../binding/lockers.js')
const { locksOf } = require('./locks.js')
const option = require('../config/options.js')
const { OptionResolver } = require('../config/acquire-options.js')
const { RequestRegistry } = require('../web-locks/registry.js')
const { runningScope } = require('../web-locks/scope.js')
const { closeWith } = require('../operations/client-watch.js')

/** Manager numbers distinguish the locks of managers that share a connection. */
let nextNumber = 0

/** For each source, the last settings with which a locker could be opened. */
const lastUsableSettings = new WeakMap()

/** The internals of a manager; programs use its `locks`. */
class Manager {
  /**
   * The Web Locks requests that are waiting or running. They release their locks even after a
   * close.
   */
  requests = new RequestRegistry()
  /** Called when `close` begins. */
  closeListeners = new Set()
  /** Promises of the releases and rollbacks that are pending, or may become necessary. */
  unfinished = new Set()
  /** The prefix of this manager's lock ids on the current connection. */
  clientId = ''
  #options
  /** All lockers in which this manager may hold locks. */
  #lockers = new Set()
  #locker

  /**
   * @param {import('../config/source.js').Source} source
   * @param {object} options   with the defaults filled in; read again at each call
   */
  constructor(source, options) {
    this.source = source
    this.number = nextNumber
    nextNumber = (nextNumber + 1) % 2 ** 32
    /** Set when `close` begins. While it drains, only new acquisitions are rejected. */
    this.isClosing = false
    this.isClosed = false
    /** Set by `close({ release: true })`, and fulfilled when the locks have been released. */
    this.released = undefined
    this.stats = new Stats()
    this.#options = options
    this.options = new OptionResolver(options)
    this.locks = locksOf(this)
    /** The built-in methods. The program may replace those in `locks`. */
    this.extendLock = this.locks.extendLock
    this.releaseLock = this.locks.releaseLock
    closeWith(source)
  }

  get #keyPrefix() {
    return option.current(this.#options, 'keyPrefix')
  }

  get isReentrant() {
    const { reentrant = option.DEFAULTS.reentrant } = this.#options
    return option.boolean('reentrant', reentrant)
  }

  /** Whether `value` may be a default that `distLock` itself has written into the options. */
  hasWritten(name, value) {
    if (name === 'keyPrefix') return value === this.#keyPrefix
    return name === 'maxRetries' && value === option.DEFAULTS.maxRetries
  }

  /** Concatenates as version 2 does: a prefix of `null` becomes "null". */
  keyOf(resource) {
    return this.#keyPrefix + resource
  }

  /** The server, database and full key prefix of new locks, for people. Contains no credentials. */
  get location() {
    const { source } = this
    return `${describeDatabase(source.settings())}, prefix '${source.prefix()}${this.#keyPrefix}'`
  }

  resourceOf(key) {
    const prefix = String(this.#keyPrefix)
    return key.startsWith(prefix) ? key.slice(prefix.length) : key
  }

  statsSnapshot() {
    const isOurs = (call) => call.manager === this && call.waits && !call.isCancelled
    const leaseStats = engine.leaseStats(this.lockers, this.number)
    return this.stats.snapshot(engine.calls.values().filter(isOurs).length, leaseStats)
  }

  /** The running callback of a reentrant request that encloses `scope`, or else the caller. */
  runningScope(scope) {
    return runningScope(this, scope)
  }

  /** Throws if the manager, or the client it was created from, is closed. */
  assertOpen(resource, isAcquire = false) {
    const isRefused = isAcquire && this.isClosing && this.runningScope() === undefined
    if (isRefused || this.isClosed) throw closed(resource, 'the manager')
    if (this.source.closed()) throw closed(resource)
  }

  /** Keeps the lockers open until the promise `work` has settled. */
  keepOpenFor(work) {
    this.unfinished.add(work)
    return work.finally(() => {
      this.unfinished.delete(work)
      this.detach()
    })
  }

  /** Keeps the lockers open until `call` has completed. */
  keepOpenDuring(call) {
    this.keepOpenFor(new Promise((resolve) => call.onEnded(resolve)))
  }

  /** Detaches from the lockers if the manager is closed and has nothing left to release. */
  detach() {
    if (!this.isClosed || this.unfinished.size > 0 || this.requests.size > 0) return
    for (const locker of this.#lockers) locker.detach(this)
  }

  /** The lockers in which this manager may hold locks. */
  get lockers() {
    return [...this.#lockers]
  }

  /**
   * The locker for new calls. It changes when the caller's client changes its database or password.
   */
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
      lastUsableSettings.set(this.source, settings)
      this.#detachIdleLockers()
      this.clientId = engine.native.client(this.#locker.number, this.number)
      if (debugLog.isEnabled) debugLog.print(`locks are in ${this.location}`)
    }
    return this.#locker
  }

  /**
   * The locker for work that has begun earlier. If the current one cannot be opened, as in the middle
   * of a certificate rotation, the previous one for the same database replaces it.
   */
  lastUsableLocker() {
    try {
      return this.locker()
    } catch (error) {
      const settings = lastUsableSettings.get(this.source)
      if (!settings || !isSameDatabase(settings, this.source.settings())) throw error
      return this.#use(lockerFor(this.source, settings, option.connectionOptions(this.#options)))
    }
  }

  /** The locker that holds the lock with this id, or else the last usable one. */
  lockerOf(id) {
    const findHolder = () => this.lockers.find(({ number }) => engine.native.hasRecord(number, id))
    try {
      const now = this.lastUsableLocker()
      return this.#lockers.size === 1 ? now : (findHolder() ?? now)
    } catch (error) {
      const holder = findHolder()
      if (holder === undefined) throw error
      return holder
    }
  }

  /**
   * Returns a locker through which a lock that was acquired in `locker` can be released or
   * extended.
   */
  reopen(locker) {
    if (this.source.closed()) return locker
    // A closed manager has detached from the locker, so its other users could close it at any time.
    if (!locker.isClosed) return this.isClosed ? this.#use(locker) : locker
    // The locker was closed with the manager, or with a client that has since been reopened.
    return this.#use(lockerFor(this.source, locker.settings, locker.options))
  }

  #use(locker) {
    this.#lockers.add(locker)
    locker.use(this)
    return locker
  }

  /**
   * Detaches from unused lockers. Otherwise each password change of the client would leak a
   * connection.
   */
  #detachIdleLockers() {
    for (const locker of this.#lockers) {
      const isCalled = (call) => call.manager === this && call.locker === locker
      if (locker === this.#locker || engine.calls.values().some(isCalled)) continue
      if (this.#holdsOnlyIn(locker)) continue
      this.stats.lostInDetachedLockers += engine.native.takeLost(locker.number, this.number)
      this.#lockers.delete(locker)
      locker.detach(this)
    }
  }

  /**
   * Whether this manager holds locks that only `locker` knows. Checking one lock is enough, because
   * two lockers share either all their leases or none.
   */
  #holdsOnlyIn(locker) {
    if (engine.leaseStats([locker], this.number).held === 0) return false
    const [[, id] = ['', '']] = engine.held(locker.number, this.number)
    const knowsIt = (other) => !other.isClosed && engine.native.hasRecord(other.number, id)
    return !this.lockers.some((other) => other !== locker && knowsIt(other))
  }
}

module.exports = { Manager }
