'use strict'

const { isDeepStrictEqual } = require('node:util')
const { Redacted } = require('../format/redact.js')
const { shallowEqual } = require('./objects.js')

/** One source per list, by its first client: 10,000 managers on the same clients watch them once. */
const quorums = new WeakMap()

/**
 * Combines the sources of several independent servers into one: whoever has a lock on a majority of them
 * holds it.
 *
 * Throws a `TypeError` if two are the same server.
 *
 * @param {import('./source.js').Source[]} members
 */
function quorumOf(members) {
  const first = members.find((member) => member.canClose) ?? members[0]
  const ofFirst = quorums.get(first) ?? []
  const known = ofFirst.find((quorum) => quorum.isOf(members))
  if (known) return known

  const quorum = new QuorumSource(members)
  quorums.set(first, [...ofFirst, quorum])
  return quorum
}

class QuorumSource {
  #members
  #read
  #settings

  constructor(members) {
    this.#members = members
    this.settings()
    this.prefix()
  }

  isOf(members) {
    const known = this.#members
    return (
      members.length === known.length && members.every((one, at) => isSameSource(one, known[at]))
    )
  }

  /**
   * The current settings of all members: the same object as long as none changes.
   *
   * @returns {import('./settings.js').ConnectionSettings}
   */
  settings() {
    const read = this.#members.map((member) => member.settings())
    if (!shallowEqual(this.#read, read)) {
      mustBeIndependent(read)
      this.#settings = new Redacted({ members: read })
      this.#read = read
    }
    return this.#settings
  }

  /** The key prefix that the members share. */
  prefix() {
    const [first, ...others] = this.#members.map((member) => member.prefix())
    const other = others.findIndex((prefix) => prefix !== first) + 1
    if (other === 0) return first
    throw new TypeError(
      'Expected the servers in `source` to have the same key prefix, since a lock has one key; ' +
        `\`source[${other}]\` differs from \`source[0]\``,
    )
  }

  get canClose() {
    return this.#members.some((member) => member.canClose)
  }

  /** Whether the program closed so many of its clients that the rest are no majority. */
  closed() {
    const open = this.#members.filter((member) => !member.closed())
    return open.length <= this.#members.length / 2
  }

  onEnd(listener) {
    for (const member of this.#members) member.onEnd(listener)
  }
}

function mustBeIndependent(settings) {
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

/** Each address that leads to a server, or to the sentinels or nodes that name it. */
function addressesOf({ memory, path, sentinels, cluster, host, port }) {
  const all = ({ addresses }, of) => addresses.map((one) => `${of} of ${one.host}:${one.port}`)
  if (memory !== undefined) return [`memory:${memory}`]
  if (sentinels !== undefined) return all(sentinels, sentinels.name)
  if (cluster !== undefined) return all(cluster, 'the Cluster')
  return [path ?? `${host}:${port}`]
}

/** Each URL makes a source of its own. */
function isSameSource(one, other) {
  if (one === other) return true
  if (one.canClose || other.canClose || one.prefix() !== other.prefix()) return false
  return isDeepStrictEqual(one.settings(), other.settings())
}

module.exports = { quorumOf }
