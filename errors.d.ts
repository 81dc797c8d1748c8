import type * as index from './index'

/**
 * A failed call; `code` says why. Mostly, Redis failed or could not be reached. A taken lock is never an
 * error.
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

  /** What happened. Codes are stable between versions, messages are not. */
  code: LockErrorCode

  /** The resource of the call, if it had one, or its resources. */
  resource?: string | string[]

  /** With `ERR_LOCK_REDIS`, the error code of Redis: `NOAUTH`, `READONLY`, `OOM`, … */
  redisCode?: string

  /** With `ERR_LOCK_NOT_REPLICATED`, how many replicas were required. */
  wanted?: number

  /** With `ERR_LOCK_NOT_REPLICATED`, how many confirmed the lock; also 0 if that is not known. */
  got?: number

  /** The underlying error, if there is one. */
  cause?: unknown
}

/**
 * - `ERR_LOCK_UNREACHABLE`: no connection within `connectTimeout` or `timeout`, or the server has no valid
 *   certificate; nothing was sent, or the call was waiting in the queue.
 * - `ERR_LOCK_UNKNOWN`: sent, but the reply never came, so the outcome is unknown. That may also be so for a call in
 *   the queue that cannot hear whether it was handed the lock. An acquire that ends like this is undone as soon
 *   as Redis answers again.
 * - `ERR_LOCK_REDIS`: Redis answered with an error, see `redisCode`.
 * - `ERR_LOCK_UNSUPPORTED`: Redis lacks a command that every lock needs: `EVAL`, or the one named in the message.
 *   Or it has no queue (see `info`), which sharing and stealing locks need.
 * - `ERR_LOCK_CROSS_SLOT`: locks to be taken in one step are in different slots of a Cluster.
 * - `ERR_LOCK_PERMITS`: others hold the lock, or wait for it, with another number of `permits`, or share it
 *   without one.
 * - `ERR_LOCK_NOT_REPLICATED`: fewer than `minReplicas` replicas have it, see `wanted` and `got`. A lock that was
 *   being acquired is released; one that was being extended keeps its earlier end.
 * - `ERR_LOCK_CLOSED`: the manager, or the client it was made from, has been closed.
 * - `ERR_LOCK_LOST`: a lock that was held is over; see {@link LockLostError}.
 */
export type LockErrorCode =
  | 'ERR_LOCK_UNREACHABLE'
  | 'ERR_LOCK_UNKNOWN'
  | 'ERR_LOCK_REDIS'
  | 'ERR_LOCK_NOT_REPLICATED'
  | 'ERR_LOCK_UNSUPPORTED'
  | 'ERR_LOCK_CROSS_SLOT'
  | 'ERR_LOCK_PERMITS'
  | 'ERR_LOCK_CLOSED'
  | 'ERR_LOCK_LOST'

/** The reason of `lock.signal`: the lock is gone, or can no longer be proved to be yours. */
export interface LockLostError extends index.LockError {
  name: 'LockLostError'
  code: 'ERR_LOCK_LOST'
  resource: string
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
  new (resource: string, reason: 'gone' | 'over'): index.LockLostError
  readonly prototype: index.LockLostError
}
