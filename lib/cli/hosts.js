// @ts-check
'use strict'

// Finds the host and pid of holders and waiters. Each process puts them into the name of its
// connections; see `src/backend/redis/handshake/name.rs`.

const { dispatch } = require('../operations/dispatch.js')
const { ClientList } = require('../operations/inspections.js')

/** The length of the process id with which a `clientId` starts. */
const PROCESS_ID_LENGTH = 13

/** Matches a connection name in `CLIENT LIST`, and captures the process id, host and pid. */
const CONNECTION_NAME = / name=dist-lock:(\w+):(\S+):(\d{1,10})(?!\S)/g

/**
 * How long `watch` waits before it repeats a lookup that failed or missed a process, in
 * milliseconds. Each denied command leaves an entry in the server's `ACL LOG`.
 */
const RETRY_DELAY = 60_000

/**
 * @typedef {{ host: string, pid: number }} Origin
 * @typedef {{ clientId: string, owner: string } & Partial<Origin>} Entry   a holder or waiter
 */

/** Looks up processes, and remembers those of the last snapshot. */
class Hosts {
  #manager
  #includesOwned
  /** @type {Map<string, Origin | undefined>} by process id; `undefined` if it was not found */
  #origins = new Map()
  #retryAt = 0
  #hasFailed = false

  /**
   * @param {import('../api/manager.js').Manager} manager
   * @param {{ includesOwned?: boolean }} options   whether to look up entries that have an owner too.
   *   `CLIENT LIST` is slow on a server with many clients.
   */
  constructor(manager, { includesOwned }) {
    this.#manager = manager
    this.#includesOwned = includesOwned
  }

  /**
   * Adds `host` and `pid` to the entries whose process can be found.
   *
   * @param {{ held: Entry[], pending: Entry[] }} snapshot
   */
  async addTo({ held, pending }) {
    const entries = [...held, ...pending].filter(({ owner }) => this.#includesOwned || !owner)
    const processes = [...new Set(entries.map(processOf))]
    const found = processes.some((id) => this.#isDue(id)) ? await this.#lookUp() : undefined
    this.#origins = new Map(processes.map((id) => [id, found?.get(id) ?? this.#origins.get(id)]))
    for (const entry of entries) Object.assign(entry, this.#origins.get(processOf(entry)))
  }

  /** @param {string} id */
  #isDue(id) {
    if (this.#origins.get(id)) return false
    return performance.now() >= this.#retryAt || !(this.#hasFailed || this.#origins.has(id))
  }

  /** @returns {Promise<Map<string, Origin>>} */
  async #lookUp() {
    const list = String(await dispatch(new ClientList(this.#manager, ''), undefined))
    this.#hasFailed = list === ''
    this.#retryAt = performance.now() + RETRY_DELAY
    const names = [...list.matchAll(CONNECTION_NAME)]
    return new Map(names.map(([, id, host, pid]) => [id, { host, pid: Number(pid) }]))
  }
}

/** @param {Entry} entry */
function processOf({ clientId }) {
  return clientId.slice(0, PROCESS_ID_LENGTH)
}

module.exports = { Hosts }
