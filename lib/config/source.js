'use strict'

// Sources: where a manager gets its connection settings, from a client, a URL or an object.
//
// - No command is sent through the application's client. It only gets listeners, and some methods
//   are wrapped to observe their calls (`clients/intercept.js`).
// - A client's settings are read on every call, because version 2 followed `select()` and `auth()`.
//   That takes under a microsecond, and the settings object keeps its identity until a value
//   changes.
// - No client reports every way of being closed, so it is polled every 25 ms while calls are
//   pending. Sources without a client are not polled.
// - A lock is released and extended where it was acquired, whatever the client has selected since.
//   Otherwise the release would go to the wrong database while renewal continued in the right one.

const { errorMonitor } = require('node:events')
const { performance, setTimeout, sleep } = require('../runtime/clock.js')
const { wrapMethod } = require('./clients/intercept.js')
const { Pending, newest } = require('./clients/pending.js')
const { EXPECTED, recognise, underlying } = require('./source-kinds.js')
const { quorumOf } = require('./quorum.js')
const { shallowEqual } = require('./objects.js')
const { connectionSettings } = require('./settings.js')
const { currentOptions } = require('./tls.js')

/** Milliseconds between polls of a client's command queues. */
const POLL_INTERVAL = 5
/** Waits whose deadlines are less than this many milliseconds apart are merged. */
const MERGE_WINDOW = 100
/**
 * Milliseconds to wait for replies to sent commands. A blocking one, like BLPOP, may never get one.
 */
const REPLY_TIMEOUT = 1000

/** One Source per client, so that 10,000 managers on one client watch it once. */
const sources = new WeakMap()

/**
 * The source that `distLock(input)` was given: a client, a URL, settings, or a list of these.
 *
 * Throws a `TypeError` for anything whose settings cannot be read or reproduced.
 *
 * @param {any} input
 * @returns {Source}
 *
 * @typedef {FixedSource | ClientSource | ReturnType<typeof quorumOf>} Source
 */
function toSource(input) {
  if (!isList(input)) return toSingleSource(input)
  const nodes = toSources(input)
  return nodes.length === 1 ? nodes[0] : quorumOf(nodes)
}

/** `Array.isArray` throws for a revoked Proxy. */
function isList(input) {
  try {
    return Array.isArray(input)
  } catch {
    return false
  }
}

function toSingleSource(input) {
  const client = underlying(input)
  const known = sources.get(client)
  if (known) return known

  const { adapter, subject } = recognise(client)
  if (!adapter.closed) return new FixedSource(subject, adapter)
  const source = new ClientSource(client, adapter)
  sources.set(client, source)
  return source
}

function toSources(list) {
  if (list.length === 0) throw new TypeError(`${EXPECTED}; got an empty list`)
  return Array.from(list, (input, number) => {
    try {
      return toSingleSource(input)
    } catch (error) {
      error.message = error.message.replace('`source`', `\`source[${number}]\``)
      throw error
    }
  })
}

/** A URL or a settings object, which is read once. */
class FixedSource {
  #settings
  #prefix

  constructor(input, adapter) {
    this.#settings = connectionSettings(adapter.read(input))
    this.#prefix = adapter.prefix?.(input) ?? ''
  }

  settings() {
    return this.#settings
  }

  prefix() {
    return this.#prefix
  }

  /** There is no client to be closed. */
  get canClose() {
    return false
  }

  closed() {
    return false
  }

  onEnd() {}
}

/** A client, whose settings are read again whenever they are needed. */
class ClientSource {
  #client
  #adapter
  #state
  #read
  #settings
  /** Resolves when all waits for the client's queued commands have finished. */
  #drainOfflineQueue
  /** The deadline of the latest wait for the offline queue, while that wait is in progress. */
  #waitDeadline = -Infinity
  /** Whether the client was closed at the last check. */
  #wasClosed = false
  /** One function per `onEnd` listener, which schedules a delayed call to it. */
  #delayedNotifiers = []

  constructor(client, adapter) {
    this.#client = client
    this.#adapter = adapter
    // Validate the settings first, so that a rejected client is not modified.
    this.settings()
    this.#state = adapter.track?.(client)
    // As in version 2: without a listener, ECONNREFUSED would crash the process. Clients of redis 4
    // and later, which version 2 did not support, reject `connect()` instead, but only if they have
    // no error listener.
    if (!('isOpen' in client)) client.on('error', () => {})
  }

  /**
   * The current settings: the same object as long as nothing changes, so callers can compare with `===`.
   * Throws a `TypeError` if they have become something that cannot be reproduced.
   *
   * @returns {import('./settings.js').ConnectionSettings}
   */
  settings() {
    const read = this.#adapter.read(this.#client, this.#state)
    // Only clients default to localhost: a lock must not go to a server that was never specified.
    read.host ||= 'localhost'
    if (read.tls) read.tls = currentOptions(read.tls)
    if (read.sentinelTLS) read.sentinelTLS = currentOptions(read.sentinelTLS)
    if (!shallowEqual(this.#read, read)) {
      this.#settings = connectionSettings(read)
      this.#read = read
    }
    return this.#settings
  }

  /** The client's own key prefix, which is not part of `lock.key`; '' if it has none. */
  prefix() {
    // It may be a Buffer.
    return String(this.#adapter.prefix(this.#client))
  }

  get canClose() {
    return true
  }

  /**
   * Whether the application closed the client. One that is reconnecting or gave up counts as open.
   */
  closed() {
    const isClosed = this.#adapter.closed(this.#client, this.#state)
    // A client whose `quit` gets no reply never emits 'end'.
    if (isClosed && !this.#wasClosed) this.#delayedNotifiers.forEach((notify) => notify())
    this.#wasClosed = isClosed
    return isClosed
  }

  /**
   * Waits for the commands in the client's offline queue, if any. They may have been issued under a
   * lock, and version 2 sent its release after them on the same connection. A client still executes
   * them after `quit`.
   *
   * @param {number} limit   the maximum wait, in milliseconds
   * @returns {Promise<void> | undefined}
   */
  drainOfflineQueue(limit) {
    const unsent = this.#adapter.unsent?.(this.#client)
    // Keep releases in order: `close` may release the same lock again.
    if (!(unsent?.length > 0)) return this.#drainOfflineQueue
    const end = performance.now() + limit
    // Thousands of locks may be released at once, and one polling loop serves them all.
    if (Math.abs(end - this.#waitDeadline) < MERGE_WINDOW) return this.#drainOfflineQueue
    this.#waitDeadline = end
    const all = Promise.all([this.#drainOfflineQueue, this.#catchUp(end)]).then(() => {
      if (this.#drainOfflineQueue === all) this.#drainOfflineQueue = undefined
    })
    this.#drainOfflineQueue = all
    return all
  }

  async #catchUp(end) {
    const { unsent, awaitingReply, willNotSend } = this.#adapter
    const shouldStop = () => performance.now() >= end || willNotSend(this.#client, this.#state)
    while (unsent(this.#client).length > 0 && !shouldStop()) await sleep(POLL_INTERVAL)
    this.#waitDeadline = -Infinity
    end = Math.min(end, performance.now() + REPLY_TIMEOUT)
    const last = newest(awaitingReply(this.#client))
    const pending = new Pending((command) => command === last)
    while (last && pending.in(awaitingReply(this.#client)) && !shouldStop())
      await sleep(POLL_INTERVAL)
  }

  /**
   * Calls `listener` when the client may have been closed; check with `closed()`. Pending
   * `drainOfflineQueue` waits finish first.
   */
  onEnd(listener) {
    const client = this.#client
    const notify = () =>
      void (this.#drainOfflineQueue ? this.#drainOfflineQueue.then(listener) : listener())
    // A Cluster client of redis emits 'disconnect'. A client that fails while it closes may emit only an error.
    for (const event of ['end', 'disconnect']) client.on(event, notify)
    // Some applications reconnect immediately.
    const notifyLater = () => void setTimeout(notify, REPLY_TIMEOUT).unref()
    client.on(errorMonitor, notifyLater)
    this.#delayedNotifiers.push(notifyLater)
    const { closeMethods = [], endsSilentlyBy = [] } = this.#adapter
    const state = this.#state
    for (const name of closeMethods) {
      wrapMethod(client, name, function (method, args) {
        const isSilent = state.hasGivenUp || endsSilentlyBy.includes(name)
        try {
          return method.apply(this, args)
        } finally {
          // Some clients throw if they have already given up.
          if (isSilent) notify()
        }
      })
    }
  }
}

module.exports = { toSource }
