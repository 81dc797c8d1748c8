/// <reference lib="esnext.disposable" />

import type * as diagnostics from './types/diagnostics'
import type * as errors from './types/errors'
import type * as lock from './types/lock'
import type * as options from './types/options'
import type * as source from './types/source'
import type * as web from './types/web-locks'

/**
 * Creates a lock manager. `source` is a Redis client, a URL, {@link Settings}, or a list of those
 * for Redlock. The manager opens its own connections on first use.
 *
 * Throws a `TypeError` if the source is not supported. Option values are validated by the calls
 * that use them.
 *
 * @example
 * ```js
 * const locks = distLock('redis://localhost:6379', { ttl: 10000 })
 * ```
 */
declare const distLock: distLock.DistLockFactory

declare namespace distLock {
  interface DistLockFactory {
    (source: Source, options?: options.Given<Options>): DistLock
    new (source: Source, options?: options.Given<Options>): DistLock

    /** The same function, for `import distLock from 'dist-lock'` under any compiler setting. */
    readonly default: DistLockFactory

    /** The same function, for `import { distLock } from 'dist-lock'`. */
    readonly distLock: DistLockFactory

    /** The {@link LockError} class, for `instanceof`. */
    readonly LockError: LockErrorClass

    /** The {@link LockLostError} class, for `instanceof`. */
    readonly LockLostError: LockLostErrorClass
  }

  // Fallback overloads. If no overload matches, TypeScript reports the mismatch of the last one
  // that it tried, so these accept any name and leave the blame to the options. It tries the first
  // declaration of a merged interface last, while `Parameters` and `ReturnType` use the last one.
  interface DistLock {
    /** @hidden */
    acquire(
      oneOrSeveral: string | readonly string[],
      ownerOrOptions?: string | options.Given<MultiAcquireOptions>,
      // Makes a fourth overload with three parameters. With fewer, TypeScript 5 reports them all.
      callback?: undefined,
    ): Promise<Lock | Locks | false>
    /** @hidden */
    acquire(
      oneOrSeveral: string | readonly string[],
      ownerOrOptions: string | options.Given<MultiAcquireOptions>,
      callback: Callback<Lock | Locks | false>,
    ): void
  }

  /** A lock manager. Its methods are bound, so they can be destructured. */
  interface DistLock extends web.WebLocks {
    /**
     * Acquires a lock that you release yourself. The lock expires after its `ttl` unless you set
     * `autoExtend`. A string as the second argument is the `owner`.
     *
     * Resolves with a {@link Lock}, or with `false` if the lock is still busy after `timeout` or
     * `maxRetries`. By default it waits indefinitely. Rejects with a {@link LockError} if Redis
     * fails. A failed call is rolled back, so it is safe to retry.
     *
     * @example
     * ```js
     * const lock = await locks.acquire('invoice:42', { timeout: 5000 })
     * if (!lock) throw new Error('invoice 42 is busy')
     * try {
     *   await sendInvoice(42, { signal: lock.signal }) // expires after 30 seconds
     * } finally {
     *   await lock.release().catch(console.error)
     * }
     * lock.signal.throwIfAborted()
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
     * Given a non-empty list of distinct names, acquires all of the locks or none, and resolves with
     * {@link Locks} or `false`. In a Cluster, the names must share a `{hash tag}` unless you set
     * `inTurn`.
     */
    acquire(
      resources: readonly string[],
      ownerOrOptions?: string | options.Given<MultiAcquireOptions>,
    ): Promise<Locks | false>
    acquire(resources: readonly string[], callback: Callback<Locks | false>): void
    acquire(
      resources: readonly string[],
      ownerOrOptions: string | options.Given<MultiAcquireOptions>,
      callback: Callback<Locks | false>,
    ): void

    /**
     * Campaigns for leadership, and calls `callback` with a {@link WebLock} each time this process
     * becomes the leader. `lock.signal` aborts whenever a term ends: when leadership is lost, the
     * callback settles, `signal` aborts, or the manager or its client closes. After a loss or an
     * outage, `lead` campaigns again, with backoff, once the callback has settled. It keeps the
     * process alive. The manager's `maxHold` does not apply.
     *
     * To stop, abort the `signal` option or close the manager. A leader keeps renewing its lock until
     * the callback settles. Then `lead` releases the lock and resolves.
     *
     * If the callback settles while this process is still the leader, `lead` releases the lock and
     * ends with the callback's result or error. It also rejects on an error not known to be
     * temporary, such as a wrong fixed password or a used-up quota. To keep campaigning, call it again
     * after a delay, but only if it rejected: once stopped, it resolves immediately.
     *
     * After `lock.signal` has aborted, the callback may throw because its work was interrupted. `lead`
     * ignores these errors, also as the `cause` of another, and campaigns again unless you stopped it:
     *
     * - `lock.signal.reason`, or `ERR_LOCK_CLOSED` after a close;
     * - a `LockError` from an outage;
     * - a cancellation: an error with `isCanceled: true`, or whose name or class name ends in `AbortError`,
     *   `AbortedError`, `CancelError`, `CanceledError` or `CancelledError`.
     *
     * It rejects with any other error.
     *
     * @example
     * ```js
     * await locks.lead('scheduler', async (lock) => {
     *   while (!lock.signal.aborted) await makeReport({ signal: lock.signal })
     * })
     * ```
     */
    lead<T>(name: string, callback: (lock: WebLock) => T): Promise<Awaited<T> | undefined>
    lead<T>(
      name: string,
      options: options.Given<LeadOptions>,
      callback: (lock: WebLock) => T,
    ): Promise<Awaited<T> | undefined>

    /**
     * Releases a lock by its `id`, from any process. Resolves with `false` if that lock was already
     * released or has expired. A later holder has a different id and is not affected.
     */
    releaseLock(resource: string, id: string): Promise<boolean>
    releaseLock(resource: string, id: string, callback: Callback<boolean>): void
    releaseLock(resource: string, id: string, callback: ErrorCallback): void

    /**
     * Sets the TTL of a lock by its `id`, from any process. Resolves with `false` if Redis no longer
     * has that lock. It also resolves with `false` in these cases, where a manager with other
     * connection options counts as another process:
     *
     * - This process has begun to release the lock, even if `minHold` still keeps it in Redis.
     * - This process knows that the lock was revoked, or that its `request` lost it.
     * - This process acquired the lock, and the new TTL runs out before the result arrives.
     *
     * The lock object from `acquire` does not learn of other processes' extensions. It becomes `lost`
     * when its own lease ends, although `extendLock` still succeeds. It does not notice a shorter TTL
     * either, so never shorten another process's lock.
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
     * Looks up the current holder. Resolves with `null` if the lock is free, and otherwise with its
     * `key`, `id`, `owner`, `resource`, `fencingToken` and `remaining`, plus `release()` and
     * `extend()`.
     *
     * For a shared lock or a semaphore, it returns one of the holders. `query({ name })` lists them
     * all, without their ids.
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
     * Revokes a lock, whoever holds it, and hands it to the first waiter. The former holder's
     * `signal` aborts. Resolves with `false` if the lock was free. Intended for operators: it
     * deletes whatever is stored under the lock's key.
     *
     * After `ERR_LOCK_UNKNOWN`, check who holds the lock before you retry, or you may revoke it
     * from the next holder.
     */
    forceRelease(resource: string): Promise<boolean>
    forceRelease(resource: string, callback: Callback<boolean>): void
    forceRelease(resource: string, callback: ErrorCallback): void

    /**
     * Connects and reports how waiting works with this server and user. Rejects with a
     * {@link LockError} if the server is unreachable, refuses the login or is a replica.
     */
    info(): Promise<Info>
    info(callback: Callback<Info>): void

    /**
     * Returns this manager's counters since it was created, without contacting Redis. They cover
     * `request` and `acquire`. Like tracing, they omit a `request` that shares an outer `reentrant`
     * lock or is already aborted.
     *
     * @example
     * ```js
     * const { lost, wait } = locks.stats()
     * console.log(lost, wait.sum / wait.count)
     * ```
     */
    stats(): Stats

    /**
     * Closes the manager. Waiting and later calls reject with `ERR_LOCK_CLOSED`, but `lead` resolves.
     * Locks from `acquire` are no longer renewed and expire after their TTL. Running `request` callbacks
     * keep their locks, and by default `close` does not wait for them. The signals of `lead` abort.
     *
     * First stop your queue consumers, schedulers and HTTP servers, and wait for them. A consumer that
     * is still running fails every job in its backlog, even with `drain`.
     *
     * With `drain`, `close` first waits up to that many milliseconds (`true`: without limit) for running
     * callbacks. Renewal, `release` and `extend` keep working. Calls for a lock reject at once,
     * except those that a running callback of a `reentrant` manager makes.
     *
     * With `{ release: true }`, it also releases every lock of this manager, even if the work is
     * still running. Running requests then reject with `ERR_LOCK_CLOSED`, and `close` rejects if a
     * release fails.
     *
     * Close the manager before you close the client that it was created from.
     *
     * @example
     * ```js
     * await locks.close({ drain: 8000, release: true }).catch(console.error)
     * ```
     */
    close(callback: ErrorCallback): void
    close(options: options.Given<CloseOptions>, callback: ErrorCallback): void
    close(options?: options.Given<CloseOptions>): Promise<void>

    /** Calls `close()` at the end of an `await using` block. */
    [Symbol.asyncDispose](): Promise<void>
  }

  /** The result of `info()`. */
  interface Info {
    /** `queue` if waiters queue in Redis; `classic` in both polling modes. */
    mode: 'queue' | 'classic'

    /** Why the manager uses polling mode. */
    reason?: string

    /** Set in a Cluster, where `classic` means that at least one node cannot queue. */
    cluster?: true
  }

  /**
   * Called exactly once, with `(error)` or `(null, value)`. The call is asynchronous, except for an
   * invalid argument.
   */
  type Callback<T> = (
    ...outcome: [error: Error, value: undefined] | [error: null, value: T]
  ) => void

  /** A callback that ignores the result. */
  type ErrorCallback = (error: Error | null) => void

  // These are interfaces so that applications can extend them by declaration merging.

  /** A lock returned by `acquire`; see `types/lock.d.ts`. */
  interface Lock extends lock.Lock {}
  interface Locks extends lock.Locks {}
  interface LockDetails extends lock.LockDetails {}
  type LossSignal = lock.LossSignal

  /** Manager options; see `types/options.d.ts`. */
  interface Options extends options.Options {}
  interface AcquireOptions extends options.AcquireOptions {}
  interface MultiAcquireOptions extends options.MultiAcquireOptions {}
  /** The former name of `MultiAcquireOptions`. */
  interface TogetherOptions extends options.TogetherOptions {}
  interface LeadOptions extends options.LeadOptions {}
  interface Defaults extends options.Defaults {}
  interface CloseOptions extends options.CloseOptions {}
  interface Signal extends options.Signal {}

  /** The error of a failed call; see `types/errors.d.ts`. */
  interface LockError extends errors.LockError {}
  type LockErrorCode = errors.LockErrorCode
  interface LockLostError extends errors.LockLostError {}
  interface RequestError extends errors.RequestError {}
  interface LockErrorClass extends errors.LockErrorClass {}
  interface LockLostErrorClass extends errors.LockLostErrorClass {}

  /** A client, a URL or settings; see `types/source.d.ts`. */
  type Source = source.Source
  type Client = source.Client
  type Settings = source.Settings
  type Credentials = source.Credentials
  type TlsSettings = source.TlsSettings

  /** Options of `request`; see `types/web-locks.d.ts`. */
  type RequestOptions = web.RequestOptions
  type MultiRequestOptions = web.MultiRequestOptions
  type WebLock = web.WebLock
  type MultiWebLock = web.MultiWebLock
  type LockSnapshot = web.LockSnapshot
  type LockInfo = web.LockInfo
  type HeldLock = web.HeldLock
  type PendingLock = web.PendingLock

  /** The result of `stats()`; see `types/diagnostics.d.ts`, which also has the channel messages. */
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
