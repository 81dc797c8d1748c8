import type * as index from '../index'

/**
 * Manager options. The object is read on every call, so later changes take effect. As in version 2,
 * the defaults of `ttl`, `retryDelay`, `maxRetries` and `keyPrefix` are written into it.
 *
 * In JavaScript, every option that is a duration or a count also accepts a string of digits.
 */
export interface Options {
  /**
   * Time until the lock expires unless renewed or extended. An integer of at least 3.
   * @default 30000
   */
  ttl?: number

  /**
   * Interval between attempts in polling mode, or while version 2 holds the lock.
   * @default 50
   */
  retryDelay?: number

  /**
   * Ends the wait after `maxRetries` × `retryDelay`. 0 tries once; -1 has no limit, but the string `'-1'`
   * tries once, as in version 2.
   * @default -1
   */
  maxRetries?: number

  /**
   * Prefix of lock keys, placed after the client's own prefix. Only managers with the same prefixes
   * exclude each other.
   * @default 'lock:'
   */
  keyPrefix?: string

  /**
   * How long a call tolerates having no connection before it rejects, and how long a release waits
   * for the earlier commands of your client.
   * @default 10000
   */
  connectTimeout?: number

  /**
   * How long Redis may be silent before the commands in flight count as lost.
   * @default 5000
   */
  commandTimeout?: number

  /**
   * Redlock only: how long to wait for one server, connecting included. At most a fifth of `ttl`
   * when acquiring.
   * @default 500
   */
  nodeTimeout?: number

  /**
   * Grace period without new grants after this process detects a failover or restart. Set it to
   * your longest `ttl`. In a Cluster, adding or removing a shard also starts it.
   * @default 0
   */
  failoverSettleTime?: number

  /**
   * How many replicas must acknowledge each grant and extension (`WAIT`).
   * @default 0
   */
  minReplicas?: number

  /**
   * How long to wait for `minReplicas`. With Redlock, at most half of `nodeTimeout`.
   * @default 1000
   */
  replicaTimeout?: number

  /**
   * Renews the lock at every third of its `ttl` until it is released. `request` always does.
   * @default false
   */
  autoExtend?: boolean

  /**
   * Limits the total time for which renewal keeps a lock. The lock is lost afterwards. With
   * renewal, it also caps the TTL, so it may be the option to raise instead of `ttl`.
   * @default Infinity
   */
  maxHold?: number

  /**
   * Pauses renewal once the event loop has been blocked for this long, so that a hung process loses
   * its lock. If it is not set anywhere, `lead` uses the `ttl`.
   * @default Infinity
   */
  maxStall?: number

  /**
   * Lets a `request` inside the callback of another for the same name run under that lock.
   * @default false
   */
  reentrant?: boolean

  /**
   * Callers with different `permits` take turns, instead of failing with `ERR_LOCK_PERMITS`.
   * @default false
   */
  mixedPermits?: boolean

  /**
   * `{ owner, timeout }` for calls that do not set them. `lead` takes only the owner.
   * @default none
   */
  defaults?: Given<index.Defaults>
}

/** The manager's `defaults`. */
export interface Defaults {
  /** The `owner` of `acquire`, `request` and `lead`. */
  owner?: string

  /** The `timeout` of `acquire` and `request`. */
  timeout?: number
}

/** Options of `acquire`. Those that the manager also has default to the manager's values. */
export interface AcquireOptions extends Pick<
  index.Options,
  'ttl' | 'retryDelay' | 'maxRetries' | 'autoExtend' | 'maxHold' | 'maxStall'
> {
  /**
   * A label for the holder, shown by `query` and the command line.
   * @default ''
   */
  owner?: string

  /**
   * `'shared'` admits any number of shared holders, but no exclusive one.
   * @default 'exclusive'
   */
  mode?: 'exclusive' | 'shared'

  /**
   * Makes the lock a semaphore for this many holders. All callers must pass the same number, unless
   * they set `mixedPermits`. Cannot be combined with `mode`.
   * @default none
   */
  permits?: number

  /**
   * How long to wait for the lock. Without a connection, the call rejects after this or
   * `connectTimeout`, whichever is shorter. 0 makes one attempt, limited only by `connectTimeout`
   * and `commandTimeout`.
   * @default Infinity
   */
  timeout?: number

  /**
   * Cancels the wait; `acquire` and `request` reject with the signal's reason. For a time limit,
   * prefer `timeout`.
   * @default none
   */
  signal?: index.Signal

  /**
   * Keeps the lock busy for this long after the grant, even after a release or a crash. At most
   * `maxHold`.
   * @default 0
   */
  minHold?: number

  /**
   * Takes over the exclusive lock that has this id, without waiting. Cannot be combined with a
   * list, `steal`, `permits` or shared mode.
   * @default none
   */
  adopt?: string
}

/** Options of `acquire` with a list of names. */
export interface MultiAcquireOptions extends index.TogetherOptions {}

/**
 * The former name of `MultiAcquireOptions`. It is the base interface, so that members that an
 * application merges into either name reach `acquire`.
 */
export interface TogetherOptions extends index.AcquireOptions {
  /**
   * Acquires a list of names sequentially, in sorted order. Required to combine a list with `mode`
   * or `permits`.
   * @default false
   */
  inTurn?: boolean
}

/** Options of `lead`. */
export interface LeadOptions extends Pick<index.RequestOptions, 'owner' | 'ttl' | 'retryDelay'> {
  /**
   * Ends the campaign, and makes a leader step down.
   * @default none
   */
  signal?: index.Signal

  /**
   * Milliseconds that one term lasts at most. The manager's `maxHold` does not apply.
   * @default Infinity
   */
  maxHold?: number

  /**
   * Milliseconds of a blocked event loop after which renewal pauses. Defaults to the manager's
   * `maxStall` if that is set, and otherwise to the `ttl`.
   */
  maxStall?: number
}

/** Options of `close`. */
export interface CloseOptions {
  /**
   * Milliseconds to wait for running callbacks before closing; `true` waits without limit.
   * @default false
   */
  drain?: number | boolean

  /**
   * Also releases every lock that this manager still holds.
   * @default false
   */
  release?: boolean
}

/** The part of `AbortSignal` that dist-lock uses. */
export interface Signal {
  readonly aborted: boolean
  readonly reason?: any
  addEventListener(type: 'abort', listener: () => void): void
  removeEventListener(type: 'abort', listener: () => void): void
}

/**
 * Allows `undefined` for any option, also under `exactOptionalPropertyTypes`. The interfaces omit
 * it so that `Required<Options>` works.
 */
export type Given<T> = { [Name in keyof T]: T[Name] | undefined }
