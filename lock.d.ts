import type * as index from './index'

/** A lock as Redis has it, held by this process or another. */
export interface LockDetails {
  /** The key in Redis: `keyPrefix` and the resource. */
  key: string

  /** The proof of ownership: unguessable, and new for every acquire. */
  id: string

  /** What was given to `acquire`; `null` only if something else wrote the key. */
  owner: string | null

  /**
   * Releases the lock. Also works detached from the object.
   *
   * Returns `true`, or `false` if the lock was already over: released or expired.
   *
   * Errors: a {@link index.LockError} when Redis fails or cannot be reached. A release without an answer, or one that
   * Redis refuses only for now (`BUSY`, `READONLY`, …), is retried in the background; at the latest the lock ends with
   * its `ttl`.
   *
   * @example
   * ```js
   * if (!(await lock.release())) console.warn('the work took longer than the lock lived')
   * ```
   */
  release(): Promise<boolean>
  release(callback: index.Callback<boolean>): void
  release(callback: index.ErrorCallback): void

  /**
   * Sets the remaining time to whole `milliseconds` from now; less than 3 releases the lock, without waiting for
   * commands that your client has buffered, but 0 is refused. Also works detached from the object.
   *
   * Returns `true`, or `false` if the lock is over: released, expired or `lost`. Then stop: somebody else may hold
   * the resource already. Release it all the same: if only the answer came too late, Redis keeps it for the new time.
   *
   * A longer time counts from when Redis's answer is read. So await it before work that blocks the event loop, or
   * use `autoExtend`, which needs no event loop.
   *
   * Errors: an `Error` for a bad argument, a {@link index.LockError} when Redis fails or cannot be
   * reached.
   *
   * @example
   * ```js
   * if (!(await lock.extend(30000))) throw new Error('lost the lock')
   * ```
   */
  extend(milliseconds: number): Promise<boolean>
  extend(milliseconds: number, callback: index.Callback<boolean>): void
  extend(milliseconds: number, callback: index.ErrorCallback): void

  /** The resource that was given to `acquire` or `getAcquiredLock`. Not enumerable, like the next two. */
  readonly resource: string

  /** Its fencing token; `undefined` where version 2 holds the lock, or there is no queue. */
  readonly fencingToken: number | undefined

  /** The milliseconds until it ends unless extended, as of the look-up (on independent servers, at least); 0 if that is not known. */
  readonly remaining: number
}

/** A lock that `acquire` got. Its properties cannot be read through a `Proxy`: in Vue, mark it with `markRaw`. */
export interface Lock extends index.LockDetails {
  owner: string

  /** How many attempts it took; 1 if the lock was free, or was handed on within the process. */
  acquiredOnAttempt: number

  /** How long it took, in milliseconds. */
  acquireDelay: number

  /**
   * A number larger than that of every earlier holder of the resource. Send it along with every read and write of what
   * the lock guards, and have the other side refuse a token smaller than one it has seen. Nothing else can stop a
   * holder that was paused until its lock was over. `undefined` where there is no queue, see
   * {@link index.DistLock.info}.
   */
  readonly fencingToken: number | undefined

  /** The time to live that was last set, in milliseconds; `undefined` once the lock is over. */
  readonly ttl: number | undefined

  /**
   * For how many more milliseconds the lock is certainly yours; 0 when it is over. Counted from when the
   * last successful acquire or extension was sent, less 1 % and 2 ms. Correct even right after the event loop was
   * blocked or the machine slept. Read this, `state` or `signal` when the work begins: only from a moment later
   * does the process hear if somebody takes the lock away.
   */
  readonly remaining: number

  /**
   * - `held`: proven to be yours.
   * - `suspect`: the last renewal failed or its answer is overdue, but there is time left.
   * - `lost`: taken away or expired. Somebody else may hold the resource.
   * - `released`: by `release`. Also by `close`, or `releaseLock` of a manager that shares the connection; that is
   *   certain only until its first ttl is over.
   */
  readonly state: 'held' | 'suspect' | 'lost' | 'released'

  /**
   * Aborts with a {@link index.LockLostError} when the lock is lost, at the latest when `remaining` reaches 0, even
   * without a network. Does not abort on a release that is answered before the lease is over. Pass it to the work that
   * the lock guards. Its listeners run in the `AsyncLocalStorage` context of whoever read it first.
   *
   * @example
   * ```js
   * await fetch(url, { signal: lock.signal })
   * ```
   */
  readonly signal: LossSignal

  /**
   * Releases the lock at the end of a block that begins with `await using lock = …`. If that fails, the
   * block is not told, and the lock ends with its ttl at the latest.
   */
  [Symbol.asyncDispose](): Promise<void>
}

/** Several locks that were acquired together. */
export interface Locks extends Pick<
  index.Lock,
  'owner' | 'acquiredOnAttempt' | 'acquireDelay' | 'remaining' | 'state' | 'signal'
> {
  /** The individual locks, in the order of the resources. */
  readonly locks: index.Lock[]

  /** The resources that were given to `acquire`. */
  readonly resource: string[]

  /** Their keys in Redis. */
  readonly key: string[]

  /**
   * Their fencing token; with `inTurn` the largest of them. In a Cluster, where tokens in different slots do not
   * compare, use those of the individual `locks`.
   */
  readonly fencingToken: number | undefined

  /** Releases all of them; `true` if all were still held. Also works detached from the object. */
  release(): Promise<boolean>
  release(callback: index.Callback<boolean>): void
  release(callback: index.ErrorCallback): void

  /**
   * Sets the remaining time of all of them to `milliseconds`; `true` if all were still held. Also works detached from
   * the object.
   */
  extend(milliseconds: number): Promise<boolean>
  extend(milliseconds: number, callback: index.Callback<boolean>): void
  extend(milliseconds: number, callback: index.ErrorCallback): void

  /** Releases all of them at the end of a block that begins with `await using both = …`, as a lock does. */
  [Symbol.asyncDispose](): Promise<void>
}

/** The global `AbortSignal`, or as much of it as is needed where there are no types for that. */
export type LossSignal = typeof globalThis extends { AbortSignal: { prototype: infer T } }
  ? T
  : index.Signal
