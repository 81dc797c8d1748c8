// @ts-check
'use strict'

// Waits for the replies on one connection of the application's client, for `backlog.js`.
//
// - A command belongs to the first wait that finds it, and waits finish in order. Each command is
//   therefore examined once, however many locks are released.
// - Once releases have waited for a time without any reply, those with that limit skip the connection
//   until it replies again. A short wait that has run out does not cancel a full one.
// - A full wait skips only a connection that is ready, whose server is therefore hung. A client that is
//   reconnecting will still send its queue, and Redis may be granting locks again before it does.

const { performance } = require('../../runtime/clock.js')
const { isBlocking, isHousekeeping } = require('./command-kinds.js')
const { commandAt, toArray } = require('./pending.js')

/** @typedef {import('./backlog.js').Connection} Connection */

/**
 * Milliseconds to wait for a command that is on another server than the lock, is being retried, or is
 * behind a blocking command. With the sweep, it is a second at most.
 */
const SHORT_WAIT = 900

class Wait {
  /** The number of its commands that have no reply yet. */
  pending = 0
  resolve = () => {}
  /** @type {Promise<void>} */
  promise = new Promise((resolve) => (this.resolve = resolve))

  /**
   * @param {number} startedAt
   * @param {number} limit   in milliseconds
   */
  constructor(startedAt, limit) {
    this.startedAt = startedAt
    this.limit = limit
  }
}

class ConnectionBacklog {
  #queues
  #requestSweep
  /** @type {Map<object, Wait>} */
  #commands = new Map()
  /**
   * The commands that have left this connection, and that a Cluster client may be sending again.
   *
   * @type {Map<object, { wait: Wait, deadline: number }>}
   */
  #retried = new Map()
  /** @type {Wait[]} */
  #waits = []
  /** The index of the oldest unfinished wait. */
  #head = 0
  /** Milliseconds that releases have waited since the last reply, up to `#sweptAt`. */
  #silentFor = 0
  #sweptAt = 0
  /** @type {Connection['socket']} */
  #socket
  #bytesRead = 0

  /**
   * @param {import('./backlog.js').Queues} queues
   * @param {() => void} requestSweep
   */
  constructor(queues, requestSweep) {
    this.#queues = queues
    this.#requestSweep = requestSweep
  }

  get hasWaits() {
    return this.#waits.length > 0
  }

  /**
   * Waits for the pending commands. Returns `undefined` if there are none, or if they are skipped.
   *
   * @param {Connection} connection
   * @param {number} startedAt
   * @param {number} limit   in milliseconds
   */
  wait(connection, startedAt, limit) {
    if (this.isSilent(connection, limit)) return undefined
    const commands = this.#newCommands(connection)
    if (!this.hasWaits) {
      if (commands.length === 0) return undefined
      this.#checkForReply(connection)
      this.#sweptAt = performance.now()
    }
    const wait = new Wait(startedAt, limit)
    // While it reconnects, a client may have one command in two queues.
    for (const command of new Set(commands)) {
      this.#commands.set(command, wait)
      wait.pending += 1
      this.#queues.observeCommand?.(command, this)
    }
    this.#waits.push(wait)
    return wait.promise
  }

  /**
   * Whether a wait with this limit has run out, and nothing has been received since.
   *
   * @param {Connection} connection
   * @param {number} limit
   */
  isSilent(connection, limit) {
    if (this.#silentFor === 0) return false
    this.#checkForReply(connection)
    return this.#skips(connection, Math.min(limit, this.#maxWait(connection)))
  }

  /**
   * @param {Connection} connection
   * @param {number} limit
   */
  #skips({ socket }, limit) {
    // Without a ready check, a new socket is ready before its first reply has ended the silence.
    return this.#silentFor >= limit && (limit <= SHORT_WAIT || Boolean(socket?.bytesRead))
  }

  /**
   * Stops waiting for a command.
   *
   * @param {object} command
   */
  settle(command) {
    const wait = this.#commands.get(command) ?? this.#retried.get(command)?.wait
    if (wait === undefined) return
    if (!this.#commands.delete(command)) this.#retried.delete(command)
    wait.pending -= 1
    while (this.#waits[this.#head]?.pending === 0) this.#waits[this.#head++].resolve()
    if (this.#head === this.#waits.length) this.#reset()
  }

  /**
   * Reports an error of a command, which the client may or may not retry.
   *
   * @param {object} command
   */
  fail(command) {
    if (this.#commands.has(command) || this.#retried.has(command)) this.#requestSweep()
  }

  /**
   * Follows a command that the client has queued again as another object.
   *
   * @param {object} command
   * @param {object} copy
   */
  replace(command, copy) {
    const wait = this.#commands.get(command)
    if (wait === undefined || this.#commands.has(copy)) return
    this.#commands.delete(command)
    this.#commands.set(copy, wait)
  }

  /**
   * Gives up on the commands that will get no reply, and ends the waits that have run out.
   *
   * @param {Connection} connection
   * @param {number} now
   * @param {(command: object) => boolean} mayGetReply   for a command that has left this connection
   */
  sweep(connection, now, mayGetReply) {
    if (this.#commands.size > 0) this.#silentFor += now - this.#sweptAt
    this.#sweptAt = now
    this.#checkForReply(connection)

    const queued = new Set(connection.queues.flatMap(toArray).map(this.#queues.commandOf))
    for (const [command, wait] of this.#commands) {
      if (queued.has(command)) continue
      this.#commands.delete(command)
      this.#retried.set(command, { wait, deadline: now + SHORT_WAIT })
    }
    for (const [command, retry] of this.#retried) {
      // A retry that waits for the client to reconnect has not begun yet.
      if (!connection.socket && queued.has(command)) retry.deadline = now + SHORT_WAIT
      else if (now >= retry.deadline || !mayGetReply(command)) this.settle(command)
    }
    this.#expireWaits(connection, now)
  }

  /** @param {Connection} connection */
  #checkForReply({ socket }) {
    if (!socket?.bytesRead) return
    if (socket !== this.#socket || socket.bytesRead !== this.#bytesRead) this.#silentFor = 0
    this.#socket = socket
    this.#bytesRead = socket.bytesRead
  }

  /**
   * Limits all waits while Redis is holding back the reply to a blocking command.
   *
   * @param {Connection} connection
   */
  #maxWait({ queues }) {
    const queue = queues.find(({ length }) => length > 0)
    const oldest = queue && this.#queues.commandOf(commandAt(queue, 0))
    return oldest && isBlocking(this.#queues.nameOf(oldest), oldest) ? SHORT_WAIT : Infinity
  }

  /**
   * Scans each queue from its tail, back to the first command that an earlier wait has found there.
   *
   * @param {Connection} connection
   */
  #newCommands({ queues }) {
    const { commandOf, nameOf } = this.#queues
    const commands = []
    for (const queue of queues) {
      for (let index = queue.length - 1; index >= 0; index--) {
        const command = commandOf(commandAt(queue, index))
        if (this.#commands.has(command)) break
        if (this.#retried.has(command)) continue
        const name = nameOf(command)
        if (!isHousekeeping(name) && !isBlocking(name, command)) commands.push(command)
      }
    }
    return commands
  }

  /**
   * Resolves the waits that have run out. Their commands still delay the later and the longer waits.
   *
   * @param {Connection} connection
   * @param {number} now
   */
  #expireWaits(connection, now) {
    const maxWait = this.#maxWait(connection)
    const isExpired = (/** @type {Wait} */ wait) => {
      const limit = Math.min(wait.limit, maxWait)
      return now - wait.startedAt >= limit || this.#skips(connection, limit)
    }
    const waits = this.#waits.slice(this.#head)
    for (const wait of waits.filter(isExpired)) wait.resolve()
    if (waits.every(isExpired)) return this.#reset()
    this.#waits = waits.filter((wait) => !isExpired(wait) || wait.pending > 0)
    this.#head = 0
  }

  #reset() {
    this.#commands.clear()
    this.#retried.clear()
    this.#waits = []
    this.#head = 0
  }
}

module.exports = { ConnectionBacklog, SHORT_WAIT }
