// @ts-check
'use strict'

// Delays a release until the application's client has the replies to its earlier commands, so that
// the next holder sees what was written under the lock.
//
// - Later calls for the same key and source wait behind the release, and keep their order. Only a
//   release holds up other calls, so a delayed multi-lock does not affect its other keys.
// - A delayed call is pending like any other (`engine.calls`), but Rust does not know of it yet. The
//   lock is therefore still renewed, and can still be lost.

const engine = require('../binding/engine.js')
const { MAX_TIMER_DELAY } = require('../config/options.js')
const { clearTimeout, performance, setTimeout } = require('../runtime/clock.js')

/** @typedef {import('./calls.js').Call} Call */

/**
 * The latest delayed release of each key, by source. Empty unless a release is delayed.
 *
 * @type {Map<object, Map<string, DelayedCall>>}
 */
const latestReleases = new Map()

/**
 * Submits a call now, unless it would overtake the client's commands or a delayed release.
 *
 * @param {Call} call   with a number and a locker
 */
function submitInOrder(call) {
  const { source } = call.manager
  const replies = call.followsClient
    ? source.pendingReplies(call.maxClientWait, call.name)
    : undefined
  if (replies === undefined && latestReleases.size === 0) return call.submit(call.number)

  const latest = latestReleases.get(source)
  const releases = latest ? call.orderedKeys.flatMap((key) => latest.get(key) ?? []) : []
  if (replies === undefined && releases.length === 0) return call.submit(call.number)
  engine.delayed.set(call, new DelayedCall(call, replies, releases))
}

class DelayedCall {
  #call
  #startedAt = performance.now()
  #timer
  /** How many releases it still waits for, plus one for the client's replies. */
  #obstacles
  /**
   * The calls that wait for this release, in order.
   *
   * @type {DelayedCall[]}
   */
  #followers = []
  #resolve = () => {}
  /**
   * Resolves when the call has been submitted or cancelled.
   *
   * @type {Promise<void>}
   */
  ended = new Promise((resolve) => (this.#resolve = resolve))

  /**
   * @param {Call} call
   * @param {Promise<unknown> | undefined} replies
   * @param {DelayedCall[]} releases
   */
  constructor(call, replies, releases) {
    this.#call = call
    this.#obstacles = releases.length + (replies ? 1 : 0)
    for (const release of releases) release.#followers.push(this)
    replies?.then(() => {
      if (--this.#obstacles === 0) this.resume()
    })
    if (call.timeout <= MAX_TIMER_DELAY)
      this.#timer = setTimeout(() => this.#expire(), call.timeout)
    if (call.followsClient) this.#registerRelease()
    call.locker.retain()
    call.manager.keepOpenFor(this.ended)
  }

  /** Ends the delay of this call, and of those that waited only for it. */
  resume() {
    // Not recursive, because thousands of releases of a shared lock may follow one another.
    /** @type {DelayedCall[]} */
    const ready = [this]
    for (const next of ready) {
      if (!engine.delayed.delete(next.#call)) continue
      next.#end()
      for (const follower of next.#followers) if (--follower.#obstacles === 0) ready.push(follower)
    }
  }

  #expire() {
    // A timer may fire slightly early.
    this.#call.delayedFor = this.#call.timeout
    this.resume()
  }

  #end() {
    const call = this.#call
    clearTimeout(this.#timer)
    call.delayedFor = Math.ceil(Math.max(call.delayedFor, performance.now() - this.#startedAt))
    if (!call.isCancelled) call.submit(call.number)
    if (call.followsClient) this.#unregisterRelease()
    call.locker.release()
    this.#resolve()
  }

  #registerRelease() {
    const call = /** @type {import('./calls.js').Change} */ (this.#call)
    const { source } = call.manager
    latestReleases.set(source, (latestReleases.get(source) ?? new Map()).set(call.name, this))
    call.onEnded(engine.retainLease(call.id))
  }

  #unregisterRelease() {
    const { manager, orderedKeys } = this.#call
    const [key] = orderedKeys
    const latest = latestReleases.get(manager.source)
    if (latest?.get(key) === this) latest.delete(key)
    if (latest?.size === 0) latestReleases.delete(manager.source)
  }
}

/**
 * Calls `action` once the matching calls that are delayed now have been submitted; synchronously if
 * there are none.
 *
 * @param {(call: Call) => boolean} matches
 * @param {() => void} action
 * @returns {Promise<void> | void}
 */
function afterDelayed(matches, action) {
  const delays = [...engine.delayed].filter(([call]) => matches(call)).map(([, { ended }]) => ended)
  return delays.length === 0 ? action() : Promise.all(delays).then(action)
}

module.exports = { afterDelayed, submitInOrder }
