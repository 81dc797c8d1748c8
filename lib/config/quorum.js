'use strict'

// The source for Redlock: several independent servers, of which a majority must grant a lock.

const { isDeepStrictEqual } = require('node:util')
const { Redacted } = require('../format/redact.js')
const { SHORT_WAIT } = require('./clients/connection-backlog.js')
const { shallowEqual } = require('./objects.js')
const { assertUsableTls } = require('./tls.js')

/**
 * One source per list, keyed by its first client, so that 10,000 managers watch the clients once.
 */
const quorums = new WeakMap()

/**
 * Combines the sources of independent servers into one Redlock source. Throws a `TypeError` if two
 * are the same server.
 *
 * @param {import('./source.js').Source[]} nodes
 */
function quorumOf(nodes) {
  const first = nodes.find((node) => node.canClose) ?? nodes[0]
  const candidates = quorums.get(first) ?? []
  const known = candidates.find((quorum) => quorum.hasNodes(nodes))
  if (known) return known

  const quorum = new QuorumSource(nodes)
  quorums.set(first, [...candidates, quorum])
  return quorum
}

class QuorumSource {
  #nodes
  #read
  #settings

  constructor(nodes) {
    this.#nodes = nodes
    this.settings().nodes.forEach(assertUsableTls)
    this.prefix()
  }

  hasNodes(nodes) {
    const known = this.#nodes
    return nodes.length === known.length && nodes.every((one, at) => isSameSource(one, known[at]))
  }

  /**
   * The current settings of all nodes: the same object as long as none changes.
   *
   * @returns {import('./settings.js').ConnectionSettings}
   */
  settings() {
    const read = this.#nodes.map((node) => node.settings())
    if (!shallowEqual(this.#read, read)) {
      assertIndependent(read)
      this.#settings = new Redacted({ nodes: read })
      this.#read = read
    }
    return this.#settings
  }

  /** The key prefix that the nodes share. */
  prefix() {
    const [first, ...others] = this.#nodes.map((node) => node.prefix())
    const other = others.findIndex((prefix) => prefix !== first) + 1
    if (other === 0) return first
    throw new TypeError(
      'Expected the servers in `source` to have the same key prefix, since a lock has one key; ' +
        `\`source[${other}]\` differs from \`source[0]\``,
    )
  }

  get canClose() {
    return this.#nodes.some((node) => node.canClose)
  }

  /** Whether the application has closed so many clients that no quorum remains. */
  closed() {
    const open = this.#nodes.filter((node) => !node.closed())
    return open.length <= this.#nodes.length / 2
  }

  /**
   * Waits for all clients, because the application may have written through any of them, but only
   * briefly, because no lock depends on a single server.
   */
  pendingReplies(limit) {
    const waits = this.#nodes.map((node) => node.pendingReplies(Math.min(limit, SHORT_WAIT)))
    return waits.some(Boolean) ? Promise.all(waits) : undefined
  }

  onConnect(listener) {
    for (const node of this.#nodes) node.onConnect(listener)
  }

  onEnd(listener) {
    for (const node of this.#nodes) node.onEnd(listener)
  }
}

function assertIndependent(settings) {
  const seen = new Set()
  for (const one of settings) {
    const addresses = addressesOf(one)
    const twice = addresses.find((address) => seen.has(address))
    if (twice !== undefined) {
      throw new TypeError(`Expected independent servers in \`source\`; got ${twice} twice`)
    }
    for (const address of addresses) seen.add(address)
  }
}

/**
 * The addresses that identify a server: its own, or those of its Sentinels or Cluster seed nodes.
 */
function addressesOf({ memory, path, sentinels, cluster, host, port }) {
  const all = ({ addresses }, of) => addresses.map((one) => `${of} of ${one.host}:${one.port}`)
  if (memory !== undefined) return [`memory:${memory}`]
  if (sentinels !== undefined) return all(sentinels, sentinels.name)
  if (cluster !== undefined) return all(cluster, 'the Cluster')
  return [path ?? `${host}:${port}`]
}

/** Compares clients by identity, and URLs by settings, because each URL creates a new source. */
function isSameSource(one, other) {
  if (one === other) return true
  if (one.canClose || other.canClose || one.prefix() !== other.prefix()) return false
  return isDeepStrictEqual(one.settings(), other.settings())
}

module.exports = { quorumOf }
