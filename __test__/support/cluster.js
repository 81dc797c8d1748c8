'use strict'

const distLock = require('../..')
const { startRedis } = require('./redis.js')
const { eventually } = require('./outcome.js')

const SLOTS = 16384

/**
 * Starts a private Redis Cluster and stops it when the test ends.
 *
 * @param {{ after(fn: () => unknown): void }} [t] stops the servers when it ends
 * @param {object} [options] the options of `startRedis` for each node, plus:
 * @param {number} [options.replicas] replicas per primary
 * @param {number} [options.nodeTimeout] `cluster-node-timeout`, in ms
 * @param {number} [options.spare] extra nodes, each of which owns one of the last slots
 * @returns {Promise<Cluster>}
 */
async function startCluster(t, options = {}) {
  const { replicas = 0, spare = 0, nodeTimeout = 15000, args = [], ...others } = options
  const all = { ...others, cluster: true, args: ['--cluster-node-timeout', nodeTimeout, ...args] }
  const start = (count) => Promise.all(Array.from({ length: count }, () => startRedis(t, all)))
  const [primaries, standby, spares] = await Promise.all([
    start(3),
    start(3 * replicas),
    start(spare),
  ])
  const cluster = new Cluster(primaries, standby, spares)
  await cluster.join()
  return cluster
}

class Cluster {
  /** @type {import('./redis.js').RedisServer[]} the initial owners of the slots */
  primaries
  standby
  spares

  constructor(primaries, standby, spares) {
    Object.assign(this, { primaries, standby, spares })
  }

  get nodes() {
    return [...this.primaries, ...this.standby, ...this.spares]
  }

  /** The source for managers. */
  get source() {
    return { cluster: this.primaries.map(({ host, port }) => ({ host, port })) }
  }

  /** Two managers with separate connections, as if they were in two processes. */
  twoManagers(options) {
    return [
      distLock(this.source, options),
      distLock(this.source, { connectTimeout: 9999, ...options }),
    ]
  }

  async join() {
    const { nodes, primaries, standby, spares } = this
    await Promise.all(
      primaries.map((node, number) => {
        const all = SLOTS - spares.length
        const [first, end] = [number, number + 1].map((part) => Math.floor((part * all) / 3))
        const slots = Array.from({ length: end - first }, (_, slot) => first + slot)
        return Promise.all([
          node.command('CLUSTER', 'ADDSLOTS', ...slots),
          node.command('CLUSTER', 'SET-CONFIG-EPOCH', number + 1),
        ])
      }),
    )
    // A node without slots may become a replica of the node that took its last one.
    for (const [number, node] of spares.entries()) {
      await node.command('CLUSTER', 'ADDSLOTS', SLOTS - 1 - number)
      await node.command('CLUSTER', 'SET-CONFIG-EPOCH', 4 + number)
    }
    // Nodes with equal epochs take new ones, which can move a primary's. A replica that has missed that
    // takes over with the same epoch as its dead primary, and the other nodes never accept it.
    for (const [number, node] of standby.entries()) {
      await node.command('CLUSTER', 'SET-CONFIG-EPOCH', 4 + spares.length + number)
    }
    for (const node of nodes) {
      for (const { host, port, busPort } of nodes) {
        await node.command('CLUSTER', 'MEET', host, port, busPort)
      }
    }
    await this.settled('cluster_known_nodes:' + nodes.length)
    for (const [number, node] of standby.entries()) {
      const primary = primaries[number % primaries.length]
      await node.command('CLUSTER', 'REPLICATE', await primary.command('CLUSTER', 'MYID'))
    }
    await this.settled('cluster_state:ok')
    const isReplica = async (node) => /master_link_status:up/.test(await node.command('INFO'))
    await eventually(
      async () => (await Promise.all(standby.map(isReplica))).every(Boolean),
      'replicas',
    )
  }

  /** Waits until all nodes report this in CLUSTER INFO. */
  async settled(text, nodes = this.nodes) {
    const reports = async (node) => (await node.command('CLUSTER', 'INFO')).includes(text)
    await eventually(async () => (await Promise.all(nodes.map(reports))).every(Boolean), text)
  }

  /** The slot of a key, as a server computes it. */
  slotOf(key) {
    return this.primaries[0].command('CLUSTER', 'KEYSLOT', key)
  }

  /** The current primaries. */
  async owners() {
    const roles = this.nodes.map(async (node) => {
      const [role] = await node.command('ROLE').catch(() => [])
      return role === 'master' ? [node] : []
    })
    return (await Promise.all(roles)).flat()
  }

  /** The node that claims to own a key. After a slot migration, nodes may briefly disagree. */
  async ownerOf(key, nodes = this.nodes) {
    let owner
    const isFound = async () => {
      for (const node of nodes) {
        const reply = await node.command('EXISTS', key).catch(() => undefined)
        if (reply !== undefined) owner = node
      }
      return owner !== undefined
    }
    await eventually(isFound, `a node that has ${key}`)
    return owner
  }

  /** Begins to move the slot of a key to another node, without moving any keys yet. */
  async beginMove(key, to) {
    const [slot, from] = await Promise.all([this.slotOf(key), this.ownerOf(key)])
    const [fromId, toId] = await Promise.all(
      [from, to].map((node) => node.command('CLUSTER', 'MYID')),
    )
    await to.command('CLUSTER', 'SETSLOT', slot, 'IMPORTING', fromId)
    await from.command('CLUSTER', 'SETSLOT', slot, 'MIGRATING', toId)
    return {
      slot,
      /** Moves these keys, or all keys of the slot. */
      moveKeys: async (keys) => {
        keys ??= await from.command('CLUSTER', 'GETKEYSINSLOT', slot, 1000)
        if (keys.length === 0) return
        await from.command('MIGRATE', to.host, to.port, '', 0, 5000, 'KEYS', ...keys)
      },
      end: async () => {
        const primaries = [...this.primaries, ...this.spares]
        const others = primaries.filter((node) => node !== to && node !== from)
        for (const node of [to, from, ...others]) {
          await node.command('CLUSTER', 'SETSLOT', slot, 'NODE', toId)
        }
        // Other nodes may ignore a new owner that did not know the latest epoch.
        const epoch = async (node) =>
          /cluster_current_epoch:\d+/.exec(await node.command('CLUSTER', 'INFO'))[0]
        const epochs = async () => new Set(await Promise.all(this.nodes.map(epoch)))
        await eventually(async () => (await epochs()).size === 1, 'all agree')
      },
    }
  }

  /** Moves the slot of a key to another node, with all its keys. */
  async move(key, to) {
    const move = await this.beginMove(key, to)
    await move.moveKeys()
    await move.end()
  }

  /** The keys on all primaries except side keys, each of which must expire. */
  async lockKeys(nodes = this.primaries) {
    return (await Promise.all(nodes.map((node) => node.lockKeys()))).flat().sort()
  }

  /** Returns one lock name per node, such that the node owns the key `prefix + name`. */
  async namesOn(nodes, prefix = 'lock:') {
    const names = []
    for (const node of nodes) {
      for (let number = 0; ; number++) {
        const owner = await this.ownerOf(`${prefix}n${number}`)
        if (owner === node && !names.includes(`n${number}`)) {
          names.push(`n${number}`)
          break
        }
      }
    }
    return names
  }
}

module.exports = { startCluster }
