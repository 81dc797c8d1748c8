/// <reference lib="es2015.collection" />
/// <reference lib="es2015.iterable" />

import type * as index from '../index'
import type { Given } from './options'

type Names = readonly string[] | ReadonlySet<string> | IterableIterator<string>

// TypeScript tries these overloads after those below, so a name of type `any` counts as one name.
// The last one is a fallback that leaves the blame for a mismatch to the options; see `DistLock`.
export interface WebLocks {
  /**
   * `Names` is a non-empty array, `Set` or iterator of distinct names. `request` acquires them as `acquire` does and passes a
   * {@link MultiWebLock}. If one lock is lost, the request rejects, and the others stay held until
   * the callback settles. `steal` and `adopt` are not supported.
   */
  request<T>(names: Names, callback: (locks: MultiWebLock) => T): Promise<Awaited<T>>
  request<T>(
    names: Names,
    options: Given<MultiRequestOptions & { ifAvailable?: false }>,
    callback: (locks: MultiWebLock) => T,
  ): Promise<Awaited<T>>
  request<T>(
    names: Names,
    options: Given<MultiRequestOptions>,
    callback: (locks: MultiWebLock | null) => T,
  ): Promise<Awaited<T>>

  /** @hidden */
  request<T>(
    oneOrSeveral: string | Names,
    callback: (lock: WebLock | MultiWebLock) => T,
  ): Promise<Awaited<T>>
  /** @hidden */
  request<T>(
    oneOrSeveral: string | Names,
    options: Given<MultiRequestOptions & { ifAvailable?: false }>,
    callback: (lock: WebLock | MultiWebLock) => T,
  ): Promise<Awaited<T>>
  /** @hidden */
  request<T>(
    oneOrSeveral: string | Names,
    options: Given<MultiRequestOptions>,
    callback: (lock: WebLock | MultiWebLock | null) => T,
  ): Promise<Awaited<T>>
}

/** The W3C Web Locks API, across all processes that use the same Redis. */
export interface WebLocks {
  /**
   * Acquires a lock, renews it while `callback` runs, and releases it when the callback's promise
   * settles. Resolves with the callback's result. The callback receives a {@link WebLock}. A name
   * refers to the same lock as in `acquire`.
   *
   * If the lock is known to be lost before the callback starts, the request acquires it again, up to
   * three more times and within `timeout`. It rejects instead if it has `steal` or `adopt`, or if a later
   * request of this thread stole the lock.
   *
   * Rejects with:
   *
   * - whatever the callback throws;
   * - a `TimeoutError` if the lock is still busy after `timeout`;
   * - an `AbortError` as soon as the lock is lost, even though the callback may still be running;
   * - the reason of `signal`, if it aborts before the grant;
   * - a {@link index.LockError} if Redis fails. A failed release is not reported, but can delay
   *   the result by up to `connectTimeout`.
   *
   * @example
   * ```js
   * const total = await locks.request('report', { timeout: 5000 }, (lock) =>
   *   makeReport({ signal: lock.signal }),
   * )
   * ```
   */
  request<T>(name: string, callback: (lock: WebLock) => T): Promise<Awaited<T>>
  request<T>(
    name: string,
    options: Given<RequestOptions & { ifAvailable?: false }>,
    callback: (lock: WebLock) => T,
  ): Promise<Awaited<T>>
  request<T>(
    name: string,
    options: Given<RequestOptions>,
    callback: (lock: WebLock | null) => T,
  ): Promise<Awaited<T>>

  /**
   * Lists the holders and waiters of all locks under this manager's `keyPrefix`, across all
   * processes. Resolves with `{ held, pending }`. It scans the database, so use it for diagnostics
   * and keep it off hot paths. `query({ name })` lists one lock, without a scan.
   *
   * @example
   * ```js
   * const { held, pending } = await locks.query({ name: 'report' })
   * console.log(held[0]?.owner, pending.length)
   * ```
   */
  query(options: { name?: string | undefined }): Promise<LockSnapshot>
  query(): Promise<LockSnapshot>

  /**
   * Identifies this manager's entries in `query()`. It differs between processes, except clones of a
   * memory snapshot. Within one process, it repeats every 1,296 managers.
   */
  readonly clientId: string
}

/** Options of `request`. */
export interface RequestOptions {
  /**
   * `'shared'` admits any number of shared holders, but no exclusive one.
   * @default 'exclusive'
   */
  mode?: 'exclusive' | 'shared'

  /**
   * Makes the lock a semaphore for this many holders. All callers must pass the same number, unless
   * they set `mixedPermits`. Cannot be combined with `mode` or `steal`.
   * @default none
   */
  permits?: number

  /**
   * The callback receives `null` at once if the lock is busy, so it must check its parameter. An outage still rejects, after
   * `timeout` or `connectTimeout`. Cannot be combined with `signal`.
   * @default false
   */
  ifAvailable?: boolean

  /**
   * Revokes the lock, like `forceRelease`, and takes it ahead of all waiters. Cannot be combined
   * with `signal`, `ifAvailable`, `permits` or shared mode.
   * @default false
   */
  steal?: boolean

  /**
   * Takes over the exclusive lock that has this id, without waiting. Cannot be combined with a
   * list, `steal`, `permits` or shared mode.
   * @default none
   */
  adopt?: string

  /**
   * Cancels the wait. It has no effect once the callback has started.
   * @default none
   */
  signal?: index.Signal

  /**
   * A label for the holder, shown by `query` and the command line.
   * @default ''
   */
  owner?: string

  /** Milliseconds until the lock expires if renewal stops. Defaults to the manager's `ttl`. */
  ttl?: number

  /** Milliseconds between attempts in polling mode. Defaults to the manager's `retryDelay`. */
  retryDelay?: number

  /**
   * Milliseconds to wait for a busy lock before rejecting with a `TimeoutError`.
   * @default Infinity
   */
  timeout?: number

  /**
   * Milliseconds for which renewal keeps the lock at most. It also caps the TTL. Defaults to the
   * manager's `maxHold`.
   */
  maxHold?: number

  /**
   * Milliseconds of a blocked event loop after which renewal pauses. Defaults to the manager's
   * `maxStall`.
   */
  maxStall?: number

  /**
   * Milliseconds for which the lock stays busy after the grant, even if the callback settles or the
   * process crashes earlier. At most `maxHold`.
   * @default 0
   */
  minHold?: number
}

/** Options of `request` with a list of names. */
export interface MultiRequestOptions
  extends RequestOptions, Pick<index.MultiAcquireOptions, 'inTurn'> {}

/**
 * The lock that a `request` or `lead` callback receives. It has no `release()`: return from the callback
 * instead.
 */
export interface WebLock {
  /** The name of the lock. */
  readonly name: string
  /** `exclusive` or `shared`. A semaphore permit counts as `shared`. */
  readonly mode: 'exclusive' | 'shared'

  /** As on {@link index.Lock}. */
  readonly fencingToken: number | undefined

  /** As on {@link index.Lock}. */
  readonly remaining: number

  /** As on {@link index.Lock}. */
  readonly state: index.Lock['state']

  /**
   * As on {@link index.Lock}, but also aborts if anyone releases the lock while the callback runs,
   * except on exit.
   */
  readonly signal: index.LossSignal

  /** As on {@link index.Lock}. */
  extend(milliseconds: number): Promise<boolean>
}

/**
 * What the callback of a `request` for a list receives. Its `fencingToken`, `remaining`, `state`
 * and `signal` apply to the whole set, as on {@link index.Locks}: losing any lock aborts the signal.
 */
export interface MultiWebLock extends Pick<
  index.Locks,
  'fencingToken' | 'remaining' | 'state' | 'signal'
> {
  /** The names. */
  readonly names: readonly string[]

  /** A {@link WebLock} for each name, in the same order. */
  readonly locks: readonly WebLock[]
}

/** The result of `query()`. */
export interface LockSnapshot {
  held: HeldLock[]
  pending: PendingLock[]
}

/** A holder or a waiter. */
export interface LockInfo {
  /** The name of the lock. */
  name: string
  /** `exclusive` or `shared`. */
  mode: 'exclusive' | 'shared'

  /** The caller's `locks.clientId`. */
  clientId: string

  /** The `owner` option, or `(damaged)` if another program overwrote the entry. */
  owner: string

  /** The capacity of a semaphore. */
  permits?: number

  /** Milliseconds spent holding or waiting. A holder's age is derived from its token. */
  age?: number
}

/** An entry of `held`. */
export interface HeldLock extends LockInfo {
  /** The holder's token, if it has one. */
  fencingToken?: number

  /** Milliseconds until the holder's lock expires, if known. */
  remaining?: number
}

/** An entry of `pending`. */
export interface PendingLock extends LockInfo {
  /** The waiter's queue position, from 1. */
  position: number

  /** Milliseconds that the waiter has spent waiting. */
  age: number
}
