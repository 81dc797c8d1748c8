// @ts-check
'use strict'

// Tracks which callback of a reentrant manager is calling, and which locks it holds. Each callback
// runs in a `Scope`, which the async context carries.

const { AsyncLocalStorage } = require('node:async_hooks')

/** @typedef {import('./reentrancy.js').Hold} Hold */

/**
 * Created on first use, and shared by all managers, because each instance slows down every promise.
 *
 * @type {AsyncLocalStorage<Scope> | undefined}
 */
let context

/** A callback that is running under locks, or was. */
class Scope {
  /**
   * A scope is `draining` when its callback has settled, but inner requests still use its locks.
   *
   * @type {'running' | 'draining' | 'ended'}
   */
  state = 'running'
  /**
   * By the keys of `reentrancy.js`; emptied when the scope ends.
   *
   * @type {Map<string, Hold>}
   */
  holds = new Map()
  /** @type {Set<Promise<void>>} */
  #innerRequests = new Set()

  /**
   * @param {object} manager
   * @param {Scope[]} joined   the outer scopes whose locks it uses, and which therefore wait for it
   */
  constructor(manager, joined) {
    this.manager = manager
    this.joined = joined
    /** @type {Scope | undefined} */
    this.parent = skipEnded(context?.getStore())
  }

  /**
   * Runs `callback` in this scope, and settles like it once its inner requests have ended.
   *
   * @param {() => unknown} callback
   */
  async run(callback) {
    context ??= new AsyncLocalStorage()
    try {
      // Await inside the context, because a lazy thenable does its work in `then`.
      return await context.run(this, async () => await callback())
    } finally {
      this.state = 'draining'
      // This also visits the requests that are added meanwhile.
      for (const ended of this.#innerRequests) await ended
      this.state = 'ended'
      this.holds.clear()
      this.parent = skipEnded(this.parent)
    }
  }

  /** @param {Promise<void>} ended   fulfilled when an inner request no longer needs the scope */
  retainUntil(ended) {
    this.#innerRequests.add(ended)
    ended.then(() => this.#innerRequests.delete(ended))
  }
}

/**
 * The innermost scope that has not ended. A scope skips the others when it starts and when it ends.
 * Otherwise, jobs that each start the next would retain all earlier ones.
 *
 * @param {Scope | undefined} scope
 */
function skipEnded(scope) {
  while (scope?.state === 'ended') scope = scope.parent
  return scope
}

/**
 * The innermost scope of `manager` whose callback is still running.
 *
 * @param {object} manager
 * @param {Scope} [scope]   where to start; by default, in the caller's async context
 */
function runningScope(manager, scope = context?.getStore()) {
  while (scope && (scope.manager !== manager || scope.state !== 'running')) scope = scope.parent
  return scope
}

/**
 * The innermost hold of a lock that the caller may use. A draining scope admits only the callbacks
 * that it waits for. Otherwise a leftover timer could keep the lock forever.
 *
 * @param {object} manager
 * @param {string} key
 */
function findHold(manager, key) {
  const waiting = new Set()
  for (let scope = context?.getStore(); scope !== undefined; scope = scope.parent) {
    if (scope.manager !== manager || !(scope.state === 'running' || waiting.has(scope))) continue
    if (scope.holds.has(key)) return scope.holds.get(key)
    for (const outer of scope.joined) waiting.add(outer)
  }
  return undefined
}

module.exports = { Scope, findHold, runningScope }
