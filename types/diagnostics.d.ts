/** Published on `dist-lock:grant` when a lock is acquired. */
export interface GrantMessage {
  /** The name of the lock. */
  resource: string

  /** The key of the lock. */
  key: string

  /** The `owner` option. */
  owner: string

  /** The fencing token; `undefined` with basic polling. */
  fencingToken: number | undefined

  /** The requested TTL in milliseconds. */
  ttl: number

  /**
   * The number of attempts: 1 if the lock was free, and at least 2 after a wait. A handoff counts
   * as an attempt, so even a long wait in the queue may count as just 2.
   */
  attempts: number

  /** Milliseconds from the call to the grant. */
  waited: number
}

/** Published on `dist-lock:release` when a release completes or fails. */
export interface ReleaseMessage {
  /** The name of the lock. */
  resource: string

  /** The key of the lock. */
  key: string

  /** The token, if this process acquired the lock. For a release by id, only with `released`. */
  fencingToken: number | undefined

  /** `over`: the lock had already ended. `failed`: the outcome is unknown; see `error`. */
  outcome: 'released' | 'over' | 'failed'

  /** With `released`: milliseconds for which the lock was held, if this process acquired it. */
  held: number | undefined

  /** With `failed`: the error that the caller receives. */
  error?: unknown
}

/** Published on `dist-lock:extend` when an `extend` completes or fails, but not for renewals. */
export interface ExtendMessage {
  /** The name of the lock. */
  resource: string

  /** The key of the lock. */
  key: string

  /** The token, if this process acquired the lock. */
  fencingToken: number | undefined

  /** `over`: the lock had already ended. `released`: `ttl` was below 3. `failed`: see `error`. */
  outcome: 'extended' | 'released' | 'over' | 'failed'

  /** The requested TTL in milliseconds. */
  ttl: number

  /** With `failed`: the error that the caller receives. */
  error?: unknown
}

/**
 * Published on `dist-lock:lost` when a lock is lost, if the channel had a subscriber at the grant.
 */
export interface LostMessage {
  /** The name of the lock. */
  resource: string

  /** The key of the lock. */
  key: string

  /** The `owner` option. */
  owner: string

  /** The fencing token; `undefined` with basic polling. */
  fencingToken: number | undefined

  /** Milliseconds from the grant to this message, which may follow `lock.signal` slightly later. */
  held: number

  /** `gone`: the lock was revoked, or Redis lost it. `over`: its lease expired. */
  reason: 'gone' | 'over'
}

/** Published on `dist-lock:connection`, in every thread, when a server connects or disconnects. */
export interface ConnectionMessage {
  /** Host and port, socket path, or the primary's name with Sentinel. */
  server: string

  /** `disconnected`: a connection broke or failed to open. The next call reconnects. */
  state: 'connected' | 'disconnected'

  /** With `disconnected`: the cause. */
  reason: string | undefined
}

/**
 * The context of the tracing channel `dist-lock:acquire`, which spans an `acquire`, or a
 * `request` until its callback starts.
 */
export interface AcquireContext {
  /** The name or names. */
  resource: string | string[]

  /** The key or keys. */
  key: string | string[]

  /** The `owner` option. */
  owner: string

  /** The requested TTL in milliseconds. */
  ttl: number

  /**
   * Set from `asyncStart` on, unless the call failed: the grants, or `false` if the lock was busy.
   */
  result?: GrantMessage | GrantMessage[] | false

  /** Set from the `error` event on: the error that the caller receives. */
  error?: unknown
}

/** The result of `stats()`. */
export interface Stats {
  /** Calls that got their lock. */
  acquired: number

  /** Calls that gave up because the lock was busy. */
  taken: number

  /** Calls that failed. */
  failed: number

  /** Calls cancelled by their `signal`. */
  aborted: number

  /** Calls in progress now. */
  waiting: number

  /** Successful releases. */
  released: number

  /** Successful `extend` calls, excluding renewals. */
  extended: number

  /**
   * Locks that were revoked or have expired, including those left to expire on purpose. The count
   * drops again if a late reply shows that an extension had kept the lock.
   */
  lost: number

  /** Locks held now. */
  held: number

  /** Durations from call to grant. */
  wait: Histogram

  /** Durations from grant to release. */
  hold: Histogram
}

/** A histogram of durations in milliseconds. */
export interface Histogram {
  /** Inclusive upper bounds of the buckets: 1, 2, 5, 10 and so on up to 1,000,000. */
  bounds: number[]

  /** Samples per bucket, with one extra bucket for longer durations. */
  counts: number[]

  /** The number of samples. */
  count: number

  /** Their sum. */
  sum: number
}
