'use strict'

const engine = require('./engine.js')

/** A manager that was collected has no locks left: each lock refers to its manager. */
const collected = new FinalizationRegistry(({ users, number }) => users.delete(number))

/** A native locker, which is closed when its last manager is, or the client it was opened for. */
class Locker {
  isClosed = false
  /** The numbers of the open managers that use it, each with its entry in `collected`. */
  #users = new Map()
  /** How many requests hold a lock in it. */
  #requests = 0
  #forget

  /** @param {() => void} forget   keeps new managers from finding it */
  constructor(settings, options, forget) {
    this.number = engine.open(settings, options)
    this.settings = settings
    this.options = options
    this.isCluster = settings.cluster !== undefined
    this.#forget = forget
  }

  use(manager) {
    const { number } = manager
    if (this.#users.has(number)) return
    const entry = { users: this.#users, number }
    this.#users.set(number, entry)
    collected.register(manager, entry, entry)
  }

  /** Does the work of a request under its lock, which ends with that, even if the client is closed before. */
  async during(work) {
    this.#requests += 1
    try {
      return await work()
    } finally {
      this.#requests -= 1
      if (this.isClosed) this.#disconnect()
    }
  }

  /** Called when a manager closes, or has its locks elsewhere. */
  detach(manager) {
    const entry = this.#users.get(manager.number)
    if (entry) collected.unregister(entry)
    this.#users.delete(manager.number)
    if (this.#users.size === 0) this.#close()
  }

  /**
   * Closes it although managers use it. So nobody can release their locks, except those of running requests: they are
   * not renewed any more.
   */
  abandon() {
    for (const group of this.#users.keys()) engine.closeGroup([this], group, false)
    this.#close()
  }

  #close() {
    if (this.isClosed) return
    this.isClosed = true
    this.#forget()
    this.#disconnect()
  }

  #disconnect() {
    if (this.#requests === 0) engine.close(this.number)
  }
}

const unused = new FinalizationRegistry(engine.drop)

/**
 * The open lockers, by the settings they were opened with: a source returns the same object while nothing
 * changes.
 *
 * @type {WeakMap<object, Map<string, Locker>>}
 */
const opened = new WeakMap()

/**
 * All lockers of each source, even with settings that it had before. One that nobody uses any more closes when
 * it is collected.
 *
 * @type {WeakMap<object, Set<WeakRef<Locker>>>}
 */
const ofSource = new WeakMap()

/**
 * @param {import('../config/source.js').Source} source   whose settings these are, or were
 * @param {import('../config/settings.js').ConnectionSettings} settings
 * @param {Record<string, number>} options   of the connection, see `lib/config/options.js`
 * @returns {Locker}
 */
function lockerFor(source, settings, options) {
  let byOptions = opened.get(settings)
  if (byOptions === undefined) opened.set(settings, (byOptions = new Map()))

  const key = Object.values(options).join(' ')
  let locker = byOptions.get(key)
  if (locker === undefined) {
    locker = new Locker(settings, options, () => byOptions.delete(key))
    unused.register(locker, locker.number)
    byOptions.set(key, locker)
    remember(source, locker)
  }
  return locker
}

function remember(source, locker) {
  const known = ofSource.get(source) ?? new Set()
  for (const one of known) {
    if (one.deref()?.isClosed !== false) known.delete(one)
  }
  ofSource.set(source, known.add(new WeakRef(locker)))
}

/** Closes the lockers of a source. Their connections close once their calls have ended. */
function closeLockers(source) {
  for (const one of ofSource.get(source) ?? []) one.deref()?.abandon()
}

module.exports = { lockerFor, closeLockers }
