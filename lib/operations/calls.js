'use strict'

const { toError } = require('./abort.js')
const { performance } = require('../runtime/clock.js')
const channels = require('../diagnostics/channels.js')
const { execute } = require('./dispatch.js')
const engine = require('../binding/engine.js')
const { LockError } = require('../errors.js')
const { Lock } = require('./lock.js')
const { MIN_TTL } = require('../config/options.js')
const { OPERATIONS } = require('../binding/protocol.js')

/** One call of a manager: what it submits to the core, and how the answer looks to the caller. */
class Call {
  /** The caller gets the outcome by the callback, or else by the promise. */
  callback = undefined
  resolve = undefined
  reject = undefined
  /** Whether that is a promise, so that an error can name who awaits it. */
  isPromised = false

  /** Its number in the engine. */
  number = undefined
  signal = undefined
  /** Called when it has ended; with a signal, it removes the listener there. */
  ended = undefined
  isCancelled = false
  reason = undefined
  /** Whether it can be cancelled until its caller calls `finish`, and rejects at once then. */
  isRequest = false
  /** The outcome that the core has told, and its value. The caller may not have heard of it yet. */
  answer = undefined
  value = undefined
  /** The locker that carries it out, and the key there, with any prefix that the caller's client adds. */
  locker = undefined
  name = undefined
  /** How many checks have found its client closed, see `client-watch.js`. */
  closedPolls = 0

  /**
   * @param {import('../api/manager.js').Manager} manager
   * @param {string} resource
   */
  constructor(manager, resource) {
    this.manager = manager
    this.resource = resource
    this.key = manager.keyOf(resource)
  }

  /** It goes to the server, database and prefix that the caller's client has now. */
  selectLocker() {
    this.locker = this.manager.locker()
    this.name = this.manager.source.prefix() + this.key
  }

  submit(number) {
    engine.outbox.add(number, this.operation, this.locker.number, this.name)
  }

  succeed(value) {
    // Not called as a method, so `this` is undefined, as in version 2.
    const { callback } = this
    if (callback === undefined) this.resolve(value)
    else callback(null, value)
  }

  fail(error) {
    const { callback } = this
    if (callback !== undefined) callback(toError(error))
    else if (this.isPromised && error instanceof LockError && error === this.value)
      this.resolve(traced(error))
    else this.reject(error)
  }
}

/**
 * Rejects with an error that came from the core, once its stack names the functions that await the call: it was made where
 * answers are read.
 */
async function traced(error) {
  // By then, the caller's promise follows this one.
  await undefined
  await undefined
  Error.captureStackTrace(error, traced)
  throw error
}

class Acquire extends Call {
  operation = OPERATIONS.ACQUIRE

  constructor(manager, resource, owner, request) {
    super(manager, resource)
    this.owner = owner
    this.request = request
    this.signal = request.signal
  }

  /** Whether it may wait for another holder, not only for Redis. */
  get waits() {
    return true
  }

  submit(number) {
    const { operation, name, owner, request } = this
    const [locker, group] = [this.locker.number, this.manager.number]
    engine.outbox.acquire(number, operation, locker, name, owner, request, group)
  }

  granted(id, attempts, waited, token) {
    const lock = new Lock(this, id, this.owner, token || undefined)
    lock.acquiredOnAttempt = attempts
    lock.acquireDelay = waited
    // A request reports the end of its lock itself.
    if (!this.isRequest) Lock.track(lock)
    return lock
  }

  succeed(lock) {
    const { stats } = this.manager
    if (lock === false) stats.taken += 1
    else {
      stats.acquire(lock.acquireDelay)
      this.publish(lock)
    }
    super.succeed(lock)
  }

  publish(lock) {
    if (channels.grant.hasSubscribers) channels.grant.publish(this.grantMessage(lock))
    if (channels.lost.hasSubscribers) this.watchLoss(lock)
  }

  fail(error) {
    const { stats } = this.manager
    if (this.signal?.aborted) stats.aborted += 1
    else stats.failed += 1
    super.fail(error)
  }

  /** What listeners learn of a lock: everything but its id, with which anybody could release it. */
  grantMessage(lock) {
    const { resource, key, owner } = this
    const { fencingToken, acquiredOnAttempt: attempts, acquireDelay: waited } = lock
    return { resource, key, owner, fencingToken, ttl: this.request.ttl, attempts, waited }
  }

  watchLoss(lock) {
    const granted = performance.now()
    const { resource, key, owner, fencingToken } = this.grantMessage(lock)
    engine.watch(this.locker.number, lock.id, (reason) => {
      if (reason === 'released') return
      const held = Math.round(performance.now() - granted)
      channels.lost.publish({ resource, key, owner, fencingToken, held, reason })
    })
  }

  /** Gives back what its caller never got, even if the manager was closed since. Only `close` waits for that. */
  rollBack(granted) {
    for (const lock of granted.locks ?? [granted]) {
      const call = new GiveBack(this.manager, lock.resource, lock.id, lock)
      call.selectLocker()
      this.manager.keepOpenFor(new Promise((resolve) => (call.resolve = resolve)))
      execute(call)
    }
  }
}

/** A call that changes a lock, given its id. */
class Change extends Call {
  /** How many milliseconds the lock was held; negative if this process does not know. */
  held = -1
  /** Its fencing token; 0 if this process does not know. */
  token = 0

  /** @param {Lock} [lock]   the lock that asks for it; without one, it is asked for by id */
  constructor(manager, resource, id, lock) {
    super(manager, resource)
    this.id = id
    this.lock = lock
  }

  /** A lock is changed where it is held, even if the caller's client has left that database since. */
  selectLocker() {
    const { lock, manager } = this
    const { locker, name } =
      lock === undefined
        ? { locker: manager.lockerOf(this.id), name: manager.source.prefix() + this.key }
        : Lock.whereIs(lock)
    this.name = name
    this.locker = manager.reopen(locker)
  }

  done(held, token) {
    this.held = held
    this.token = token
    return true
  }

  succeed(done) {
    if (done) {
      this.count()
      // Before the caller hears of it, who may ask the lock at once.
      if (this.lock !== undefined) Lock.changed(this.lock, this.left, this.asked)
    }
    if (this.channel.hasSubscribers) this.channel.publish(this.tell(done ? this.outcome : 'over'))
    super.succeed(done)
  }

  fail(error) {
    if (this.channel.hasSubscribers) this.channel.publish({ ...this.tell('failed'), error })
    super.fail(error)
  }

  tell(outcome) {
    const { resource, lock, key } = this
    return {
      resource,
      key: lock?.key ?? key,
      fencingToken: this.token || lock?.fencingToken,
      outcome,
    }
  }
}

class Release extends Change {
  operation = OPERATIONS.RELEASE
  /** Called as it ends, with the error if it fails: `close` has to know. */
  onOutcome = undefined

  /** How many milliseconds the lock has left afterwards. */
  get left() {
    return 0
  }

  get channel() {
    return channels.release
  }

  get outcome() {
    return 'released'
  }

  /** The next holder must find what was written before. */
  get after() {
    return this.manager.source.caughtUp?.(this.locker.options.connectTimeout)
  }

  submit(number) {
    engine.outbox.add(number, this.operation, this.locker.number, this.name, this.id)
  }

  count() {
    this.manager.stats.release(this.held)
  }

  succeed(done) {
    this.onOutcome?.()
    super.succeed(done)
  }

  fail(error) {
    this.onOutcome?.(error)
    const isRefused = this.number === undefined && error.code === 'ERR_LOCK_CLOSED'
    // Its client may be opened again, and nobody would ask once more.
    if (isRefused)
      for (const { number } of this.manager.lockers) engine.stopRenewal(number, this.id)
    // Whoever closed the manager has released it already, perhaps while its holder was still at work.
    if (isRefused && this.lock !== undefined && Lock.isOver(this.lock)) this.succeed(false)
    else super.fail(error)
  }

  tell(outcome) {
    return { ...super.tell(outcome), held: this.held < 0 ? undefined : this.held }
  }
}

/** Releases a lock that its caller never got: tells nobody, and a failure is retried in the background. */
class GiveBack extends Release {
  get after() {
    return undefined
  }

  succeed() {
    this.onOutcome?.()
    this.resolve()
  }

  fail(error) {
    this.onOutcome?.(error)
    this.resolve()
  }
}

class Extend extends Change {
  operation = OPERATIONS.EXTEND
  asked = performance.now()

  constructor(manager, resource, id, milliseconds, lock) {
    super(manager, resource, id, lock)
    this.milliseconds = milliseconds
  }

  get left() {
    return this.milliseconds
  }

  get channel() {
    return channels.extend
  }

  /** With less time than any lock can have, it ends. */
  get outcome() {
    return this.milliseconds < MIN_TTL ? 'released' : 'extended'
  }

  /** The event loop may have been blocked since Redis answered, until the lock was over again. */
  done(held, token) {
    return super.done(held, token) && engine.state(this.locker.number, this.id) !== 'lost'
  }

  count() {
    this.manager.stats[this.outcome] += 1
  }

  tell(outcome) {
    return { ...super.tell(outcome), ttl: this.milliseconds }
  }

  submit(number) {
    const { operation, locker, name, id, milliseconds } = this
    engine.outbox.add(number, operation, locker.number, name, id, milliseconds)
    // As in version 2, it leaves before the work that it is for, which may block the event loop.
    engine.outbox.flush()
  }
}

/** Frees a lock, no matter who holds it. */
class ForceRelease extends Call {
  operation = OPERATIONS.FORCE_RELEASE

  done() {
    return true
  }
}

/** Waits until Redis has been told what cancelled calls had. */
class AwaitRollbacks extends Call {
  operation = OPERATIONS.AWAIT_ROLLBACKS

  fail() {
    this.resolve()
  }
}

module.exports = { Acquire, Call, Change, Extend, ForceRelease, Release, AwaitRollbacks }
