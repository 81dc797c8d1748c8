'use strict'

const cluster = require('../cluster.js')
const { Pending } = require('./pending.js')
const { withoutProfile } = require('./tls-profile.js')

/**
 * The Cluster client of ioredis 3 to 6 and iovalkey. Its `scaleReads` is ignored: only primaries are asked
 * about locks.
 */
module.exports = {
  is: (client) => 'startupNodes' in client && typeof client.options === 'object',

  refuse({ options }) {
    if (options.useSRVRecords) {
      return '`useSRVRecords` cannot be reproduced: pass { cluster: [{ host, port }] }'
    }
    if (options.redisOptions?.Connector) {
      return 'got a client with its own `Connector`, which cannot be reproduced: pass a URL or settings'
    }
  },

  remember: () => ({ quits: new Pending(({ command }) => command.name === 'quit') }),

  // Its `dnsLookup` is ignored: names are resolved when connecting.
  read(client) {
    const { options } = client
    const { nodes, haveLogin, haveUser, haveTls } = nodesOf(client)
    const { db, family, username, password, tls } = options.redisOptions ?? {}
    return {
      cluster: nodes,
      clientDb: db,
      natMap: options.natMap,
      family,
      // What a node says of itself goes before what is said of all.
      username: haveUser ? undefined : (username ?? undefined),
      password: haveLogin ? undefined : (password ?? undefined),
      tls: haveTls ? undefined : tlsOf(client, tls),
    }
  },

  // ioredis 3 and 4 ignore that of `redisOptions`, but all releases must use the same keys.
  prefix: ({ options }) => options.keyPrefix || options.redisOptions?.keyPrefix || '',

  // Only once it is connected again does it forget that it was closed.
  closed: ({ status, manuallyClosing, offlineQueue }, { quits }) =>
    status !== 'connecting' && (manuallyClosing === true || quits.in(offlineQueue) !== undefined),

  // If it is reconnecting.
  endsSilentlyBy: ['disconnect', 'quit'],
  closeMethods: ['disconnect', 'quit'],
}

function tlsOf(client, tls) {
  return withoutProfile(tls, client.connectionPool, (tls) => nodeClient(client, { tls }))
}

/** A client for one node that never connects. A pool of its own makes its clients in the same way. */
function nodeClient({ connectionPool }, options) {
  const pool = new connectionPool.constructor(options)
  return pool.findOrCreate({ host: 'localhost', port: 6379 })
}

const known = new WeakMap()

/** Always the same list, as long as the client has the same one. */
function nodesOf(client) {
  const { startupNodes } = client
  let found = known.get(startupNodes)
  if (!found) {
    // The client itself takes no `rediss:` in a text for TLS.
    const haveTls = startupNodes.some((node) => node?.tls)
    const withTls = (node) => (node?.tls ? { ...node, tls: tlsOf(client, node.tls) } : node)
    const haveLogin = cluster.startupNodes(startupNodes).some(({ password }) => password)
    found = {
      nodes: haveTls ? startupNodes.map(withTls) : startupNodes,
      haveLogin,
      haveUser:
        haveLogin &&
        startupNodes.some((node) =>
          typeof node === 'string' ? namesUser(client, node) : node.username !== undefined,
        ),
      haveTls,
    }
    known.set(startupNodes, found)
  }
  return found
}

/** A URL with a password names a user, if only the default one; but not for version 4, whose defaults have a `username`. */
function namesUser(client, url) {
  if (!url.includes('@')) return false
  const [{ username }] = cluster.startupNodes([url])
  return (
    Boolean(username) || !('username' in (nodeClient(client, {}).constructor.defaultOptions ?? {}))
  )
}
