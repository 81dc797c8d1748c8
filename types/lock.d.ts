import type * as index from '../index'

/** A lock as stored in Redis. Any process may be its holder. */
export interface LockDetails {
  /** The manager's `keyPrefix` followed by the resource name. */
  key: string

  /** An unguessable proof of ownership, new for each acquisition. */
  id: string

  /** The holder's `owner` option; `null` if another program wrote the key. */
  owner: string | null

  /**
   * Releases the lock. Resolves with `false` if it was already released or has expired.
   *
   * Rejects with a {@link index.LockError} if Redis fails. Transient failures are retried in the
   * background, and the lock expires after its TTL at the latest.
   *
   * @example
   * ```js
   * if (!(await lock.release())) console.warn('the lock expired before the work finished')
   * ```
   */
  release(): Promise<boolean>
  release(callback: index.Callback<boolean>): void
  release(callback: index.ErrorCallback): void

  /**
   * Makes the lock expire `milliseconds` from now, which must be a whole number. 0 is an error. Any
   * other value below 3 would leave no lease, so it releases the lock, and resolves with `true`.
   *
   * Resolves with `false` if the lock was released or lost. In that case, stop working and still
   * call `release()`. If it rejects, the lock may or may not have been extended: rely on
   * `remaining`. Await the result before you block the event loop.
   *
   * On a renewed lock, later renewals use this TTL too, until the next `extend`. A long TTL therefore
   * delays recovery from a crash, and a short one survives only short outages. `extendLock` in the
   * acquiring process has the same effect, if its manager has the same connection options. Renewal
   * stops while an extension outlasts `maxHold`, so the lock is lost when that extension ends.
   *
   * A lock object that was reported lost stays lost, even if another process has extended the lock.
   * A lock from `getAcquiredLock` is never reported lost: its `extend` works like `extendLock`.
   *
   * @example
   * ```js
   * if (!(await lock.extend(30000))) throw new Error('lost the lock')
   * ```
   */
  extend(milliseconds: number): Promise<boolean>
  extend(milliseconds: number, callback: index.Callback<boolean>): void
  extend(milliseconds: number, callback: index.ErrorCallback): void

  /** The name of the lock. */
  readonly resource: string

  /** The fencing token; `undefined` if version 2 holds the lock or tokens are unavailable. */
  readonly fencingToken: number | undefined

  /**
   * Milliseconds until expiry at the time of the lookup (a lower bound with Redlock); 0 if unknown.
   */
  readonly remaining: number
}

/** A lock returned by `acquire`. */
export interface Lock extends index.LockDetails {
  /** The `owner` option. */
  owner: string

  /**
   * The number of attempts: 1 if the lock was free, and at least 2 after a wait. A handoff counts
   * as an attempt, so even a long wait in the queue may count as just 2.
   */
  acquiredOnAttempt: number

  /** Milliseconds from the call to the grant. */
  acquireDelay: number

  /**
   * A safe integer of 16 digits, larger than that of every earlier holder. Send it with each read and
   * write of the protected resource. `undefined` with basic polling.
   */
  readonly fencingToken: number | undefined

  /** The most recently set TTL; `undefined` once the lock has ended. */
  readonly ttl: number | undefined

  /**
   * Milliseconds left in the lease; 0 once the lock has ended. Correct even after a blocked event
   * loop or system sleep.
   */
  readonly remaining: number

  /**
   * `held`; `suspect` if a renewal failed or is overdue but the lease is still valid; `lost` if the
   * lock expired or was revoked; or `released`.
   */
  readonly state: 'held' | 'suspect' | 'lost' | 'released'

  /**
   * Aborts with a {@link index.LockLostError} when the lock is lost, at the latest when `remaining`
   * reaches 0. Releasing the lock in time does not abort it.
   *
   * Reading this property checks the lease, and so can abort the signal. Read it again for each
   * check in a loop or before a write. To check it and then add a listener, use one read for both.
   *
   * @example
   * ```js
   * await fetch(url, { signal: lock.signal })
   * ```
   */
  readonly signal: LossSignal

  /** Releases the lock at the end of an `await using` block, and ignores a failure. */
  [Symbol.asyncDispose](): Promise<void>
}

/**
 * The result of acquiring a list of names. It also has `owner`, `acquiredOnAttempt`,
 * `acquireDelay`, `remaining`, `state` and `signal`, which apply to the whole set.
 */
export interface Locks extends Pick<
  index.Lock,
  'owner' | 'acquiredOnAttempt' | 'acquireDelay' | 'remaining' | 'state' | 'signal'
> {
  /** The individual locks, in the order of the names. */
  readonly locks: index.Lock[]

  /** The names. */
  readonly resource: string[]

  /** The keys. */
  readonly key: string[]

  /**
   * The common token, or with `inTurn` the largest. Across Cluster slots, use each lock's own
   * token.
   */
  readonly fencingToken: number | undefined

  /** Releases every lock; `true` if all were still held. */
  release(): Promise<boolean>
  release(callback: index.Callback<boolean>): void
  release(callback: index.ErrorCallback): void

  /** Extends every lock; `true` if all were still held. */
  extend(milliseconds: number): Promise<boolean>
  extend(milliseconds: number, callback: index.Callback<boolean>): void
  extend(milliseconds: number, callback: index.ErrorCallback): void

  /** Supports `await using`. */
  [Symbol.asyncDispose](): Promise<void>
}

/** The global `AbortSignal`, or a minimal equivalent if that type is not declared. */
export type LossSignal = typeof globalThis extends { AbortSignal: { prototype: infer T } }
  ? T
  : index.Signal
