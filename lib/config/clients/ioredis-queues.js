// @ts-check
'use strict'

// The command queues of ioredis and iovalkey, for `backlog.js`.

const { keySlot } = require('../../binding/native.js')

/** @typedef {import('./backlog.js').Queues} Queues */

/** The backlog to which a `resolve` function reports. A retried pipeline gives its commands new ones. */
const observers = new WeakMap()

/** @type {Queues} */
const serverQueues = {
  connections: (client) => (willNotReply(client) ? [] : [connectionOf(client)]),
  // Pipelines hold bare commands.
  commandOf: (item) => item.command ?? item,
  nameOf: (command) => command.name,

  // Attaching a handler to the command's promise would suppress an unhandled rejection.
  observeCommand(command, backlog) {
    const { resolve, reject } = command
    if (observers.get(resolve) === backlog) return
    command.resolve = (/** @type {unknown} */ reply) => {
      backlog.settle(command)
      return resolve.call(command, reply)
    }
    observers.set(command.resolve, backlog)
    command.reject = (/** @type {Error | undefined} */ error) => {
      const result = reject.call(command, error)
      // After `commandTimeout`, a command stays queued and may still be executed.
      if (error?.message !== 'Command timed out') backlog.fail(command)
      return result
    }
  },
}

/** @type {Queues} */
const clusterQueues = {
  ...serverQueues,

  connections(cluster) {
    const connections = new Map()
    for (const node of cluster.nodes()) {
      const address = `${node.options.host}:${node.options.port}`
      if (!willNotReply(node)) connections.set(address, connectionOf(node, address))
    }
    if (willNotSend(cluster)) return [...connections.values()]
    // The key of an auto-pipeline lists the addresses of a shard, starting with its primary.
    for (const [key, pipeline] of cluster._autoPipelines ?? []) {
      const [address] = key.split(/,|:read$|:write$/)
      if (!connections.has(address)) connections.set(address, { address, queues: [] })
      connections.get(address).queues.push(pipeline._queue)
    }
    return [...connections.values()]
  },

  addressOf: (cluster, key) => cluster.slots[keySlot(key)]?.[0],

  offlineQueue: (cluster) => (willNotSend(cluster) ? [] : cluster.offlineQueue),

  hasUnrouted: (cluster) =>
    !willNotSend(cluster) &&
    (cluster.offlineQueue.length > 0 ||
      cluster._readyDelayedCallbacks?.length > 0 ||
      Object.values(cluster.delayQueue.queues).some((queue) => queue?.length > 0)),
}

/**
 * @param {any} client   of one server
 * @param {string} [address]
 */
function connectionOf(client, address) {
  const socket = client.status === 'ready' ? client.stream : undefined
  return { address, queues: queuesOf(client), socket }
}

/** @param {any} client   of one server */
function queuesOf({ commandQueue, prevCommandQueue, offlineQueue, _autoPipelines, options }) {
  // Commands that were awaiting a reply when the connection dropped are resent.
  const queues =
    prevCommandQueue && options.autoResendUnfulfilledCommands
      ? [commandQueue, prevCommandQueue, offlineQueue]
      : [commandQueue, offlineQueue]
  if (_autoPipelines?.size > 0)
    for (const { _queue } of _autoPipelines.values()) queues.push(_queue)
  return queues
}

/**
 * Some commands stay queued when the client ends, and all do after a disconnect() between
 * reconnection attempts.
 *
 * @param {any} client   of one server
 */
function willNotReply({ status, reconnectTimeout }) {
  return status === 'end' || (status === 'reconnecting' && !reconnectTimeout)
}

/** @param {any} cluster */
function willNotSend({ status, manuallyClosing }) {
  return status === 'end' || (status === 'disconnecting' && manuallyClosing)
}

module.exports = { clusterQueues, serverQueues }
