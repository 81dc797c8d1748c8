'use strict'

const url = require('./url.js')
const { closed, sendsHello, prefix, refuseSocket } = require('./redis-4.js')
const { loginOf } = require('./redis-auth.js')

/**
 * The cluster client of `redis` and `@redis/client` 4 to 6. Its `useReplicas` is ignored: only primaries are
 * asked about locks.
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

  remember(client) {
    const memory = { opened: client.isOpen }
    for (const event of ['connect', 'disconnect']) client.on(event, () => (memory.opened = true))
    return memory
  },

  read(client) {
    const options = client._options
    const { defaults } = options
    const { username, password, credentials } = loginOf(defaults, sendsHello(client, options))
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

const known = new WeakMap()

/** The same list as long as the client has the same one. */
function nodesOf(options) {
  const { rootNodes, defaults } = options
  if (known.get(options)?.rootNodes !== rootNodes) {
    known.set(options, {
      rootNodes,
      nodes: rootNodes.map((node) => nodeOf(node, defaults?.socket)),
    })
  }
  return known.get(options).nodes
}

function nodeOf({ url: text, socket, username, password }, usual) {
  const said = text === undefined ? {} : url.read(text)
  return {
    // The URL goes first: other clients may write their address into the same `socket`.
    ...said,
    // The client uses a root node only to discover the others.
    db: undefined,
    host: said.host ?? socket?.host ?? usual?.host,
    port: said.port ?? socket?.port ?? usual?.port,
    family: socket?.family ?? said.family,
    username: username ?? said.username,
    password: password ?? said.password,
    tls: socket?.tls || said.tls ? (socket ?? true) : undefined,
  }
}
