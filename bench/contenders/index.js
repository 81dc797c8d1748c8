'use strict'

/**
 * The contenders, each a file of this directory, in the order of the tables. To add a library, list it in
 * bench/package.json and write one file.
 *
 * @typedef {object} Contender
 * @property {string} name   with its version
 * @property {(url: string) => unknown} open   connects; may return a promise, like all of these
 * @property {(resource: string) => Promise<unknown>} [acquireAndRelease]   instead of `acquire` and
 *   `release`, if they are one call
 * @property {(resource: string) => unknown} acquire   resolves with the lock once it is free, however
 *   long that takes
 * @property {(lock: any) => unknown} release
 * @property {(resource: string, ttl: number) => Promise<Guarded>} [guard]   acquires a lock that
 *   is renewed until it is released; absent if the library does not renew
 * @property {(workload: object) => Promise<object>} [measure]   instead of `tasks/free.js`,
 *   if acquire and release cannot be called one by one
 *
 * @typedef {object} Guarded
 * @property {() => boolean} isHeld   what the library says, without asking Redis
 * @property {() => number} [remaining]   how much longer, in milliseconds, if it says so
 * @property {() => unknown} release
 */

/** This package. */
const OURS = 'dist-lock'

/** Version 2, to which ratios refer. */
const ORIGINAL = 'dist-lock-2'

/** Only a client, no library: the floors. */
const FLOORS = ['ioredis', 'node-redis']

/** A lock that a program writes itself with node-redis, by `SET` and one script. */
const SET = 'node-redis-set'

/** Only a client and a line of callers, each of whom takes one round trip. */
const TURNS = 'bare-turns'

/** Only a client and a message, which tells those who wait. */
const MESSAGE = 'bare-message'

/** Only a client and a list, which processes wait for in their order. */
const LIST = 'bare-list'

/** No Node.js either, only Rust and Redis. */
const BARE = 'bare-rust'

/** Neither locks nor Redis: the cost of the promises alone. */
const PROMISES = 'promises'

/** Other libraries. */
const PEERS = [
  'redlock-4',
  'redlock',
  'sesamecare-redlock',
  'redis-semaphore',
  'redlock-universal',
  'redlock-universal-ioredis',
  'simple-redis-mutex',
  'ioredis-lock',
]

/** Those that renew locks. */
const RENEWING = [
  'redlock',
  'sesamecare-redlock',
  'redis-semaphore',
  'redlock-universal',
  'redlock-universal-ioredis',
]

/** This package in a program written for the original. */
const UPGRADED = 'dist-lock-upgraded'

/** This package through the Web Locks API. */
const REQUEST = 'dist-lock-request'

/** This package with locks that several hold at once, to compare with its exclusive ones. */
const [SHARED, PERMITS] = ['dist-lock-shared', 'dist-lock-permits']

const CONTENDERS = [OURS, UPGRADED, ORIGINAL, ...FLOORS, BARE, PROMISES, ...PEERS]

module.exports = {
  CONTENDERS,
  OURS,
  UPGRADED,
  REQUEST,
  SHARED,
  PERMITS,
  ORIGINAL,
  FLOORS,
  SET,
  TURNS,
  MESSAGE,
  LIST,
  BARE,
  PROMISES,
  PEERS,
  RENEWING,
}
