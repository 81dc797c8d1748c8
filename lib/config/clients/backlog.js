// @ts-check
'use strict'

// Waits for the replies to the commands that the application has issued on its client.
//
// - The client's own queues are the record of what is pending. They are read only while a release
//   waits, so other commands cost nothing, and a command that the client drops cannot be left over.
// - Version 2 ordered a release only on the connection that carried it. That connection gets the
//   full wait and the others a short one, so a failed server does not stop the locks of the others.
// - Replies finish a wait. No event reports a reply that will not come, so a periodic sweep gives up
//   on commands that were dropped or take too long.

const { clearInterval, performance, setImmediate, setInterval } = require('../../runtime/clock.js')
const { ConnectionBacklog, SHORT_WAIT } = require('./connection-backlog.js')
const { toArray } = require('./pending.js')
const { UnroutedBacklog } = require('./unrouted-backlog.js')

/** Milliseconds between sweeps, which is also the precision of deadlines. */
const SWEEP_INTERVAL = 100

/**
 * @typedef {object} Connection   one connection of a client
 * @property {string} [address]   of a Cluster node
 * @property {{ length: number }[]} queues   in the order of execution
 * @property {{ bytesRead: number }} [socket]   once the handshake is complete
 */

/**
 * @typedef {object} Queues   how to read the command queues of one client library
 * @property {(client: any, state: any) => Connection[]} connections   those that may still reply
 * @property {(item: any) => object} commandOf   the command in an item of a queue
 * @property {(command: any) => string} nameOf
 * @property {(client: any, backlog: ConnectionBacklog) => void} [observeClient]   reports all replies
 * @property {(command: any, backlog: ConnectionBacklog) => void} [observeCommand]   reports one reply
 * @property {(client: any, key: string) => string | undefined} [addressOf]   the node that owns a key
 * @property {(client: any) => { length: number }} [offlineQueue]   of a Cluster client as a whole
 * @property {(client: any) => boolean} [hasUnrouted]   whether commands have yet to be given a node
 */

/** The commands of one client that releases are waiting for. */
class Backlog {
  #client
  #state
  #queues
  /** @type {Map<Connection['address'], ConnectionBacklog>} */
  #byAddress = new Map()
  #unrouted
  /** @type {NodeJS.Timeout | undefined} */
  #timer
  #isSweepScheduled = false

  /**
   * @param {any} client
   * @param {any} state   from the adapter's `track`
   * @param {Queues} queues
   */
  constructor(client, state, queues) {
    this.#client = client
    this.#state = state
    this.#queues = queues
    this.#unrouted = new UnroutedBacklog(() => queues.hasUnrouted?.(client) ?? false)
    queues.observeClient?.(client, this.#backlogOf(undefined))
  }

  /**
   * Waits for the commands that are pending now. Returns `undefined` if there are none.
   *
   * @param {number} limit   the full wait, in milliseconds
   * @param {string} [key]   of the lock
   * @returns {Promise<unknown> | undefined}
   */
  wait(limit, key = '') {
    const startedAt = performance.now()
    const waitForConnections = () => this.#waitForConnections(startedAt, limit, key)
    const replies = waitForConnections()
    if (!this.#unrouted.delaysReleases()) return replies

    // Once they are routed, these commands cannot be distinguished from later ones, so wait for both.
    const routed = this.#unrouted.wait(startedAt + Math.min(limit, SHORT_WAIT), waitForConnections)
    this.#startSweeping()
    return Promise.all([replies, routed])
  }

  /**
   * @param {number} startedAt
   * @param {number} limit
   * @param {string} key
   */
  #waitForConnections(startedAt, limit, key) {
    const owner = this.#queues.addressOf?.(this.#client, key)
    const waits = []
    const connections = this.#queues.connections(this.#client, this.#state)
    for (const connection of this.#withOfflineQueue(connections, owner)) {
      const ownLimit = connection.address === owner ? limit : Math.min(limit, SHORT_WAIT)
      const wait = this.#backlogOf(connection.address).wait(connection, startedAt, ownLimit)
      if (wait !== undefined) waits.push(wait)
    }
    if (waits.length > 0) this.#startSweeping()
    return waits.length > 1 ? Promise.all(waits) : waits[0]
  }

  /**
   * Appends the offline queue of a Cluster client to the queues of the node at `address`, because any
   * of its commands may be for that node.
   *
   * @param {Connection[]} connections
   * @param {Connection['address']} address
   * @returns {Connection[]}
   */
  #withOfflineQueue(connections, address) {
    const offline = this.#queues.offlineQueue?.(this.#client)
    if (!offline?.length) return connections
    const node = connections.find((one) => one.address === address)
    const others = connections.filter((one) => one !== node)
    return [...others, { address, queues: [...(node?.queues ?? []), offline] }]
  }

  /** @param {Connection['address']} address */
  #backlogOf(address) {
    let backlog = this.#byAddress.get(address)
    if (backlog === undefined) {
      backlog = new ConnectionBacklog(this.#queues, () => this.#sweepSoon())
      this.#byAddress.set(address, backlog)
    }
    return backlog
  }

  #startSweeping() {
    this.#timer ??= setInterval(() => this.#sweepSoon(), SWEEP_INTERVAL)
    this.#timer.ref()
  }

  /** Sweeps once the client has had the chance to read its replies, and to retry a failed command. */
  #sweepSoon() {
    if (this.#isSweepScheduled) return
    this.#isSweepScheduled = true
    setImmediate(() => {
      this.#isSweepScheduled = false
      this.#sweep()
    })
  }

  #sweep() {
    this.#unrouted.sweep(performance.now())
    const connections = this.#queues.connections(this.#client, this.#state)
    /** @type {Set<object> | undefined} */
    let answerable
    const mayGetReply = (/** @type {object} */ command) =>
      this.#unrouted.delaysReleases() || (answerable ??= this.#answerable(connections)).has(command)

    let hasWaits = this.#unrouted.hasWaits
    for (const [address, backlog] of this.#byAddress) {
      if (!backlog.hasWaits) continue
      const all = this.#withOfflineQueue(connections, address)
      const connection = all.find((one) => one.address === address) ?? { queues: [] }
      backlog.sweep(connection, performance.now(), mayGetReply)
      hasWaits ||= backlog.hasWaits
    }
    if (hasWaits) return
    if (this.#unrouted.isRecovering) return void this.#timer?.unref()
    clearInterval(this.#timer)
    this.#timer = undefined
  }

  /**
   * The commands on the connections that are not being skipped.
   *
   * @param {Connection[]} connections
   */
  #answerable(connections) {
    const live = connections.filter(
      (one) => !this.#backlogOf(one.address).isSilent(one, SHORT_WAIT),
    )
    return new Set(
      live.flatMap(({ queues }) => queues.flatMap(toArray)).map(this.#queues.commandOf),
    )
  }
}

module.exports = { Backlog }
