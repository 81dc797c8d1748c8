'use strict'

// No command is sent through the caller's client, but it gets listeners, and some of its methods are wrapped to hear
// their calls (`lib/config/clients/intercept.js`). Its settings are read for each call, because version 2 followed `select()` and
// `auth()`. That costs less than a microsecond, and settings objects keep their identity while nothing changes.
// No client of any version reports every way of being closed, so while calls wait, their client
// is checked every 25 ms; where there is no client, nothing is. A lock is released and extended where it was
// acquired, whatever its client has selected since: otherwise it would be looked for in the wrong place, and
// renewed on in the right one.

const { errorMonitor } = require('node:events')
const { performance, setTimeout, sleep } = require('../runtime/clock.js')
const { wrapMethod } = require('./clients/intercept.js')
const { Pending, newest } = require('./clients/pending.js')
const { EXPECTED, recognise, underlying } = require('./source-kinds.js')
const { quorumOf } = require('./quorum.js')
const { shallowEqual } = require('./objects.js')
const { connectionSettings } = require('./settings.js')
const { currentOptions } = require('./tls.js')

/** Milliseconds between two looks at the commands that a client keeps. */
const PAUSE = 5
/** Waits for those commands whose ends are less than so many milliseconds apart are one. */
const TOGETHER = 100
/** How long Redis may take to answer those that were sent. One that blocks, such as BLPOP, may never be answered. */
const LONGEST = 1000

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
  if (!isList(input)) return toSourceOfOne(input)
  const members = toSources(input)
  return members.length === 1 ? members[0] : quorumOf(members)
}

/** A Proxy that has been revoked throws. */
function isList(input) {
  try {
    return Array.isArray(input)
  } catch {
    return false
  }
}

function toSourceOfOne(input) {
  const client = underlying(input)
  const known = sources.get(client)
  if (known) return known

  const { row, subject } = recognise(client)
  if (!row.closed) return new FixedSource(subject, row)
  const source = new ClientSource(client, row)
  sources.set(client, source)
  return source
}

function toSources(list) {
  if (list.length === 0) throw new TypeError(`${EXPECTED}; got an empty list`)
  return Array.from(list, (input, number) => {
    try {
      return toSourceOfOne(input)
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

  constructor(input, row) {
    this.#settings = connectionSettings(row.read(input))
    this.#prefix = row.prefix?.(input) ?? ''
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
  #row
  #memory
  #read
  #settings
  /** Fulfilled when nobody waits for the client's commands any more. */
  #caughtUp
  /** Until when the latest wait for the client to send its commands lasts, while it does. */
  #waitsUntil = -Infinity
  /** Whether the client was closed at the last look, and what tells each listener of that. */
  #wasClosed = false
  #tellLater = []

  constructor(client, row) {
    this.#client = client
    this.#row = row
    // Not before its settings have been read: a client that is refused is not touched.
    this.settings()
    this.#memory = row.remember?.(client)
    // As in version 2: without any listener, ECONNREFUSED would end the program. Clients of redis 4 and newer, which
    // version 2 did not work with, tell who connects them; but only while nobody listens.
    if (!('isOpen' in client)) client.on('error', () => {})
  }

  /**
   * The current settings: the same object as long as nothing changes, so callers can compare with `===`.
   * Throws a `TypeError` if they have become something that cannot be reproduced.
   *
   * @returns {import('./settings.js').ConnectionSettings}
   */
  settings() {
    const read = this.#row.read(this.#client, this.#memory)
    // Only a client has a default: a lock must not go to a server that nobody named.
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
    return String(this.#row.prefix(this.#client))
  }

  get canClose() {
    return true
  }

  /** Whether the program closed its client. One that is reconnecting, or has given up by itself, counts as open. */
  closed() {
    const isClosed = this.#row.closed(this.#client, this.#memory)
    // A client whose `quit` is never answered does not say that it has ended.
    if (isClosed && !this.#wasClosed) this.#tellLater.forEach((tell) => tell())
    this.#wasClosed = isClosed
    return isClosed
  }

  /**
   * Waits for the commands that the client keeps until it is connected, if there are any. They were given to it
   * under a lock, perhaps, and version 2 released over the same connection, after them. A client that was told to quit
   * carries them out, too.
   *
   * @param {number} limit   for so many milliseconds
   * @returns {Promise<void> | undefined}
   */
  caughtUp(limit) {
    const unsent = this.#row.unsent?.(this.#client)
    // A release follows those before it: `close` may release the same lock once more.
    if (!(unsent?.length > 0)) return this.#caughtUp
    const end = performance.now() + limit
    // Thousands may be released at once, and one look at the client serves them all.
    if (Math.abs(end - this.#waitsUntil) < TOGETHER) return this.#caughtUp
    this.#waitsUntil = end
    const all = Promise.all([this.#caughtUp, this.#catchUp(end)]).then(() => {
      if (this.#caughtUp === all) this.#caughtUp = undefined
    })
    this.#caughtUp = all
    return all
  }

  async #catchUp(end) {
    const { unsent, awaitingReply, willNotSend } = this.#row
    const isOver = () => performance.now() >= end || willNotSend(this.#client, this.#memory)
    while (unsent(this.#client).length > 0 && !isOver()) await sleep(PAUSE)
    this.#waitsUntil = -Infinity
    end = Math.min(end, performance.now() + LONGEST)
    const last = newest(awaitingReply(this.#client))
    const pending = new Pending((command) => command === last)
    while (last && pending.in(awaitingReply(this.#client)) && !isOver()) await sleep(PAUSE)
  }

  /**
   * Calls `listener` when the client may have been closed; `closed()` tells whether it is. Whoever waits for its commands
   * comes first.
   */
  onEnd(listener) {
    const client = this.#client
    const tell = () => void (this.#caughtUp ? this.#caughtUp.then(listener) : listener())
    // A Cluster client of redis emits 'disconnect'. A client that fails while it closes may emit only an error.
    for (const event of ['end', 'disconnect']) client.on(event, tell)
    // Some programs connect it again at once.
    const tellLater = () => void setTimeout(tell, LONGEST).unref()
    client.on(errorMonitor, tellLater)
    this.#tellLater.push(tellLater)
    const { closeMethods = [], endsSilentlyBy = [] } = this.#row
    const memory = this.#memory
    for (const name of closeMethods) {
      wrapMethod(client, name, function (method, args) {
        const isSilent = memory.hasGivenUp || endsSilentlyBy.includes(name)
        try {
          return method.apply(this, args)
        } finally {
          // Some clients throw if they have already given up.
          if (isSilent) tell()
        }
      })
    }
  }
}

module.exports = { toSource }
