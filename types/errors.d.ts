import type * as index from '../index'

/**
 * The error of a call that failed, usually because Redis is unreachable or refused it. A call never
 * rejects with a `LockError` because the lock is busy.
 *
 * @example
 * ```js
 * try {
 *   await locks.acquire('invoice:42')
 * } catch (error) {
 *   if (error instanceof LockError && error.code === 'ERR_LOCK_UNREACHABLE') {
 *     console.error('Redis is down', error.cause)
 *   } else throw error
 * }
 * ```
 */
export interface LockError extends Error {
  name: 'LockError' | 'LockLostError'

  /** The kind of failure. Codes are stable across versions; messages are not. */
  code: LockErrorCode

  /** The name or names that the call was for, if any. */
  resource?: string | string[]

  /** With `ERR_LOCK_REDIS`: the Redis error code, such as `NOAUTH`, `READONLY` or `OOM`. */
  redisCode?: string

  /** With `ERR_LOCK_NOT_REPLICATED`: how many replicas were required. */
  wanted?: number

  /** With `ERR_LOCK_NOT_REPLICATED`: how many replicas acknowledged; 0 if unknown. */
  got?: number

  /** The underlying error, if any. */
  cause?: unknown
}

/**
 * - `ERR_LOCK_UNREACHABLE`: no connection within `connectTimeout` or `timeout`, or the server's
 *   certificate is invalid.
 * - `ERR_LOCK_UNKNOWN`: the request was sent but no reply arrived. An acquire is rolled back once
 *   Redis responds again.
 * - `ERR_LOCK_REDIS`: Redis replied with an error; see `redisCode`.
 * - `ERR_LOCK_NOT_REPLICATED`: fewer than `minReplicas` replicas acknowledged. A new lock is
 *   released; an extension does not count.
 * - `ERR_LOCK_UNSUPPORTED`: the server lacks a required command, or the feature is unavailable in
 *   polling mode.
 * - `ERR_LOCK_CROSS_SLOT`: the names of an atomic multi-lock are in different hash slots.
 * - `ERR_LOCK_PERMITS`: other callers use this lock with a different `permits` value.
 * - `ERR_LOCK_DEADLOCK`: a reentrant request cannot run under the lock that its caller holds.
 * - `ERR_LOCK_TIMEOUT`: the lock was still busy after `timeout`; the `cause` of a
 *   {@link RequestError}.
 * - `ERR_LOCK_CLOSED`: the application closed the manager, or the client that it was created from.
 * - `ERR_LOCK_LOST`: a held lock expired or was revoked; see {@link LockLostError}.
 */
export type LockErrorCode =
  | 'ERR_LOCK_UNREACHABLE'
  | 'ERR_LOCK_UNKNOWN'
  | 'ERR_LOCK_REDIS'
  | 'ERR_LOCK_NOT_REPLICATED'
  | 'ERR_LOCK_UNSUPPORTED'
  | 'ERR_LOCK_CROSS_SLOT'
  | 'ERR_LOCK_PERMITS'
  | 'ERR_LOCK_DEADLOCK'
  | 'ERR_LOCK_TIMEOUT'
  | 'ERR_LOCK_CLOSED'
  | 'ERR_LOCK_LOST'

/** The abort reason of `lock.signal`: the lock expired or was revoked. */
export interface LockLostError extends index.LockError {
  name: 'LockLostError'
  code: 'ERR_LOCK_LOST'
  resource: string

  /**
   * Why the lock was lost. Unlike the message, it is stable.
   *
   * - `gone`: the lock was revoked, or Redis lost it.
   * - `maxHold`: the work outlasted `maxHold`.
   * - `maxStall`: the event loop was blocked beyond `maxStall`, and the lease expired.
   * - `over`: the lease expired for any other reason.
   * - `notAdopted`: the id in `adopt` does not hold the lock.
   */
  reason: 'gone' | 'over' | 'maxHold' | 'maxStall' | 'notAdopted'
}

/** The `DOMException` with which `request` rejects when it times out or loses its lock. */
export interface RequestError extends Error {
  name: 'TimeoutError' | 'AbortError'

  /** The numeric code of the `DOMException`. */
  code: number

  /** The name or names that the request was for. */
  resource: string | string[]

  /** An error with the code `ERR_LOCK_TIMEOUT`, or the {@link LockLostError}. */
  cause: index.LockError
}

export interface LockErrorClass {
  new (
    message: string,
    details: {
      code: LockErrorCode
      resource?: string | string[]
      redisCode?: string
      wanted?: number
      got?: number
      cause?: unknown
    },
  ): index.LockError
  readonly prototype: index.LockError
}

export interface LockLostErrorClass {
  new (resource: string, reason: LockLostError['reason']): index.LockLostError
  readonly prototype: index.LockLostError
}
