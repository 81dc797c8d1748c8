/// <reference lib="esnext.disposable" />

import type * as diagnostics from './diagnostics'
import type * as errors from './errors'
import type * as lock from './lock'
import type * as options from './options'
import type * as source from './source'
import type * as web from './web-locks'

/**
 * Creates a lock manager: at any moment, each resource has at most one holder among all processes that
 * use the same Redis. A resource is any name that they agree on, such as `invoice:42`.
 *
 * Nothing connects before the first call. Commands never go through the client you pass: its settings are
 * read, and the manager opens connections of its own. Managers with equal settings share them, in all
 * threads unless a function gives the password: one for commands, and one for Pub/Sub.
 * If Redis may evict locks, the process gets one `DistLockWarning` with the code `DIST_LOCK_EVICTION`.
 *
 * Throws a `TypeError` for a source that cannot be read. Options are checked by the calls that use
 * them.
 *
 * @example
 * ```js
 * const locks = distLock('redis://localhost:6379')
 *
 * const lock = await locks.acquire('invoice:42', { timeout: 5000 })
 * if (!lock) throw new Error('somebody else has been at invoice 42 for 5 seconds')
 * try {
 *   // Nobody else holds invoice:42 now, for 30 seconds at most.
 * } finally {
 *   await lock.release().catch(console.error)
 * }
 * ```
 *
 * @example
 * ```js
 * // As in version 2: a client and callbacks.
 * const locks = distLock(createClient())
 *
 * locks.acquire('invoice:42', 'worker 7', (error, lock) => {
 *   if (error) throw error
 *   if (lock) lock.release((error, released) => console.log(released))
 * })
 * ```
 */
declare const distLock: distLock.DistLockFactory

declare namespace distLock {
  interface DistLockFactory {
    (source: Source, options?: options.Given<Options>): DistLock
    new (source: Source, options?: options.Given<Options>): DistLock

    /** The same function, for `import distLock from 'dist-lock'` in every compiler. */
    readonly default: DistLockFactory

    /** The same function, for `import { distLock } from 'dist-lock'`. */
    readonly distLock: DistLockFactory

    /** The class of {@link LockError}, for `instanceof`. */
    readonly LockError: LockErrorClass

    /** The class of {@link LockLostError}, for `instanceof`. */
    readonly LockLostError: LockLostErrorClass
  }

  /** A lock manager. Its methods also work detached from it. */
  interface DistLock extends web.WebLocks {
    /**
     * Acquires the lock of a resource, waiting while somebody else holds it. Waiters are handed the lock in
     * order of arrival, across all processes.
     *
     * Returns the lock, or `false` if it was still taken after `maxRetries` or `timeout`; without these limits
     * it waits as long as it takes. A string as second argument is the `owner`. A call that does
     * not return a lock leaves none behind.
     *
     * Errors: an `Error` for a bad argument, a `TypeError` or `RangeError` for a bad option, a
     * {@link LockError} when Redis fails or cannot be reached, and the reason of `signal` when it is
     * aborted.
     *
     * @example
     * ```js
     * const lock = await locks.acquire('invoice:42', 'worker 7')
     * if (lock) console.log('after', lock.acquireDelay, 'ms')
     * ```
     */
    acquire(
      resource: string,
      ownerOrOptions?: string | options.Given<AcquireOptions>,
    ): Promise<Lock | false>
    acquire(resource: string, callback: Callback<Lock | false>): void
    acquire(
      resource: string,
      ownerOrOptions: string | options.Given<AcquireOptions>,
      callback: Callback<Lock | false>,
    ): void

    /**
     * Acquires the locks of several resources in one step: all of them or none. They share one fencing token. In a
     * Cluster their keys must be in the same slot (put the same `{tag}` in their names), or the call fails with
     * `ERR_LOCK_CROSS_SLOT`. With `inTurn` they may be anywhere, and each has a token of its own.
     *
     * While one of them is taken, the call holds none of the others. So it succeeds only at a moment when all are free,
     * which may never come if others are always waiting for at least two of them. `inTurn` avoids that.
     *
     * Returns the locks, or `false` if one was still taken after `maxRetries` or `timeout`.
     *
     * Errors: as above, and a `TypeError` for a name that appears twice.
     *
     * @example
     * ```js
     * const both = await locks.acquire(['account:1', 'account:2'])
     * ```
     */
    acquire(
      resources: readonly string[],
      ownerOrOptions?: string | options.Given<TogetherOptions>,
    ): Promise<Locks | false>
    acquire(
      oneOrSeveral: string | readonly string[],
      ownerOrOptions?: string | options.Given<TogetherOptions>,
    ): Promise<Lock | Locks | false>
    acquire(resources: readonly string[], callback: Callback<Locks | false>): void
    acquire(
      resources: readonly string[],
      ownerOrOptions: string | options.Given<TogetherOptions>,
      callback: Callback<Locks | false>,
    ): void

    /**
     * Releases the lock of a resource by its id. Works in any process, with or without the
     * {@link Lock} object.
     *
     * Returns `true`, or `false` if the lock with this id is over: released or expired. The lock of a later
     * holder has another id and is not touched.
     *
     * Errors: an `Error` for a bad argument, a {@link LockError} when Redis fails or cannot be
     * reached.
     *
     * @example
     * ```js
     * const released = await locks.releaseLock('invoice:42', id)
     * ```
     */
    releaseLock(resource: string, id: string): Promise<boolean>
    releaseLock(resource: string, id: string, callback: Callback<boolean>): void
    releaseLock(resource: string, id: string, callback: ErrorCallback): void

    /**
     * Sets the remaining time of a lock, given its id, to `milliseconds` from now. A holder in another process,
     * or with other options for connections, is not told, so do not shorten its time.
     * Its renewals leave a longer time as it is, except before Redis 7 where there is no queue. But for a few
     * seconds after extensions of its own, it may set their time again, if an answer was lost or the servers are independent.
     *
     * Returns `true`, or `false` if the lock with this id is over: released, expired, or known to be `lost` in
     * this process. Somebody else may then hold the resource already. If it was lost while the call was under way, it may
     * have been extended all the same: release it, unless another process goes on with it.
     *
     * Errors: an `Error` for a bad argument, a {@link LockError} when Redis fails or cannot be
     * reached.
     *
     * @example
     * ```js
     * const extended = await locks.extendLock('invoice:42', id, 60000)
     * ```
     */
    extendLock(resource: string, id: string, milliseconds: number): Promise<boolean>
    extendLock(
      resource: string,
      id: string,
      milliseconds: number,
      callback: Callback<boolean>,
    ): void
    extendLock(resource: string, id: string, milliseconds: number, callback: ErrorCallback): void

    /**
     * Looks up who holds a resource right now.
     *
     * Returns the details of the lock, through which it can also be released and extended, or `null` if nobody
     * holds it.
     *
     * Errors: an `Error` for a bad argument, a {@link LockError} when Redis fails or cannot be
     * reached.
     *
     * @example
     * ```js
     * const details = await locks.getAcquiredLock('invoice:42')
     * if (details) console.log('held by', details.owner)
     * ```
     */
    getAcquiredLock(resource: string): Promise<LockDetails | null>
    getAcquiredLock(resource: string, callback: Callback<LockDetails | null>): void

    /**
     * Releases the lock of a resource no matter who holds it, and hands it to the first waiter. The former
     * holders are told: their `signal` fires. Later holders have larger fencing tokens, so a former holder that
     * carries on can be refused. This is for people cleaning up, not for programs.
     *
     * Returns `true`, or `false` if nobody held it. Any key of that name counts as a lock, and is deleted: without a
     * `keyPrefix`, your own data, too.
     *
     * Errors: an `Error` for a bad argument, a {@link LockError} when Redis fails, cannot be reached, or has no
     * queue. After `ERR_LOCK_UNKNOWN` the reply was lost: check who holds the lock before you try again, because
     * it may already be the next holder.
     *
     * @example
     * ```js
     * await locks.forceRelease('invoice:42')
     * ```
     */
    forceRelease(resource: string): Promise<boolean>
    forceRelease(resource: string, callback: Callback<boolean>): void
    forceRelease(resource: string, callback: ErrorCallback): void

    /**
     * Reports how waiting works with this server and this user; connects to find out.
     *
     * Returns `{ mode: 'queue' }`, or `{ mode: 'classic', reason }` where a queue is not possible (old or
     * restricted servers, and lists of servers). In classic mode waiters retry every `retryDelay`, as in version
     * 2, and locks may lack a fencing token. In a Redis Cluster the result also has `cluster: true`, and `classic`
     * means that at least one node cannot have a queue.
     *
     * Errors: a {@link LockError} when Redis cannot be reached, or is a replica, which gives no locks.
     *
     * @example
     * ```js
     * const { mode, reason } = await locks.info()
     * if (mode === 'classic') console.warn('no queue:', reason)
     * ```
     */
    info(): Promise<Info>
    info(callback: Callback<Info>): void

    /**
     * Returns counts of this manager's calls and locks, with histograms of how long calls waited and locks were
     * held. Does not ask Redis, so you can call it as often as you like.
     *
     * @example
     * ```js
     * const { waiting, held, lost } = locks.stats()
     * console.log(waiting, 'wait,', held, 'are held,', lost, 'were lost')
     * ```
     */
    stats(): Stats

    /**
     * Closes the manager. Waiting and later calls fail with `ERR_LOCK_CLOSED`. Locks from `acquire` are no longer
     * renewed, and end with their `ttl`. Running requests keep their locks until their callbacks end; this does not
     * wait for them. With `release`, all are released, and running requests reject with `ERR_LOCK_CLOSED`. If the
     * manager was made from a client, close that client only afterwards.
     *
     * Holders of locks that are kept may no longer hear if those are taken away, or lost in a failover.
     *
     * Rejects with a {@link LockError} if a release failed. With `release`, it also waits for earlier releases. A
     * second call does what the first left undone, except for releases that are being retried in the background.
     *
     * @example
     * ```js
     * process.once('SIGTERM', async () => {
     *   // First wait for work that is in progress: this would take its locks away.
     *   await locks.close({ release: true }).catch(console.error)
     *   process.exit()
     * })
     * ```
     */
    close(callback: ErrorCallback): void
    close(options: options.Given<CloseOptions>, callback: ErrorCallback): void
    close(options?: options.Given<CloseOptions>): Promise<void>

    /** `close()`, at the end of a block that begins with `await using locks = distLock(…)`. */
    [Symbol.asyncDispose](): Promise<void>
  }

  /** What `info` returns. */
  interface Info {
    /** `queue`: waiters are handed the lock. `classic`: they retry. */
    mode: 'queue' | 'classic'

    /** With `classic`, what prevents a queue, in the server's words. */
    reason?: string

    /** Whether the locks are in a Redis Cluster. */
    cluster?: true
  }

  /**
   * Called exactly once, with `(error)` or `(null, value)`, and never before the method has returned, except for
   * a bad argument.
   */
  type Callback<T> = (
    ...outcome: [error: Error, value: undefined] | [error: null, value: T]
  ) => void

  /** A callback that takes no value, in a call of which only the error matters. */
  type ErrorCallback = (error: Error | null) => void

  // Interfaces, so that programs may add to them.

  /** What `acquire` returns, and what `getAcquiredLock` does; see `lock.d.ts`. */
  interface Lock extends lock.Lock {}
  interface Locks extends lock.Locks {}
  interface LockDetails extends lock.LockDetails {}
  type LossSignal = lock.LossSignal

  /** What can be set; see `options.d.ts`. */
  interface Options extends options.Options {}
  interface AcquireOptions extends options.AcquireOptions {}
  interface TogetherOptions extends options.TogetherOptions {}
  interface CloseOptions extends options.CloseOptions {}
  interface Signal extends options.Signal {}

  /** Why a call has no answer; see `errors.d.ts`. */
  interface LockError extends errors.LockError {}
  type LockErrorCode = errors.LockErrorCode
  interface LockLostError extends errors.LockLostError {}
  interface LockErrorClass extends errors.LockErrorClass {}
  interface LockLostErrorClass extends errors.LockLostErrorClass {}

  /** Where the locks are: a client, a URL or settings; see `source.d.ts`. */
  type Source = source.Source
  type Client = source.Client
  type Settings = source.Settings
  type Credentials = source.Credentials
  type TlsSettings = source.TlsSettings

  /** The Web Locks API; see `web-locks.d.ts`. */
  type RequestOptions = web.RequestOptions
  type WebLock = web.WebLock
  type LockSnapshot = web.LockSnapshot
  type LockInfo = web.LockInfo
  type HeldLock = web.HeldLock
  type PendingLock = web.PendingLock

  /** What `stats` returns, and what is published on the diagnostics channels; see `diagnostics.d.ts`. */
  type Stats = diagnostics.Stats
  type Histogram = diagnostics.Histogram
  type AcquireContext = diagnostics.AcquireContext
  type GrantMessage = diagnostics.GrantMessage
  type ReleaseMessage = diagnostics.ReleaseMessage
  type ExtendMessage = diagnostics.ExtendMessage
  type LostMessage = diagnostics.LostMessage
  type ConnectionMessage = diagnostics.ConnectionMessage
}

export = distLock
