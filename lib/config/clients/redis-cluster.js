'use strict'

const url = require('./url.js')
const { closed, sendsHello, prefix, refuseSocket } = require('./redis-4.js')
const { credentialsOf } = require('./redis-auth.js')

/**
 * Adapter for the cluster client of `redis` and `@redis/client` 4 to 6. `useReplicas` is ignored,
 * because lock requests always go to primaries.
 */
module.exports = {
  // A store of @keyv/redis has `getSlotMaster`, too, but no `sendCommand`.
  is: (client) =>
    ('masters' in client && 'slots' in client) ||
    ('getSlotMaster' in client && 'sendCommand' in client),

  refuse({ _options: options }) {
    if (!options) {
      return 'a cluster client of redis 4 or 5.0 does not expose its settings: pass { cluster: [{ host, port }], username, password, tls }'
    }
    const sockets = [options.defaults, ...(options.rootNodes ?? [])].map((node) => node?.socket)
    return sockets.map(refuseSocket).find(Boolean)
  },

  track(client) {
    const state = { opened: client.isOpen }
    for (const event of ['connect', 'disconnect']) client.on(event, () => (state.opened = true))
    return state
  },

  read(client) {
    const options = client._options
    const { defaults } = options
    const { username, password, credentials } = credentialsOf(defaults, sendsHello(client, options))
    return {
      cluster: nodesOf(options),
      clientDb: defaults?.database,
      natMap: options.nodeAddressMap,
      family: defaults?.socket?.family,
      username,
      password,
      credentials,
      tls: defaults?.socket?.tls ? defaults.socket : undefined,
    }
  },

  prefix,
  closed,
}

const cache = new WeakMap()

/** Reads the root nodes. The result is cached for as long as the client keeps the same array. */
function nodesOf(options) {
  const { rootNodes, defaults } = options
  if (cache.get(options)?.rootNodes !== rootNodes) {
    cache.set(options, {
      rootNodes,
      nodes: rootNodes.map((node) => nodeOf(node, defaults?.socket)),
    })
  }
  return cache.get(options).nodes
}

function nodeOf({ url: text, socket, username, password }, defaultSocket) {
  const fromUrl = text === undefined ? {} : url.read(text)
  return {
    // The URL takes precedence: other clients may write their address into the same `socket`.
    ...fromUrl,
    // The client uses a root node only to discover the others.
    db: undefined,
    host: fromUrl.host ?? socket?.host ?? defaultSocket?.host,
    port: fromUrl.port ?? socket?.port ?? defaultSocket?.port,
    family: socket?.family ?? fromUrl.family,
    username: username ?? fromUrl.username,
    password: password ?? fromUrl.password,
    tls: socket?.tls || fromUrl.tls ? (socket ?? true) : undefined,
  }
}
