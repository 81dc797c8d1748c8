'use strict'

const { firstCredentials } = require('../cluster.js')
const { refuseSocket } = require('./redis-4.js')
const redisCluster = require('./redis-cluster.js')
const { loginOf } = require('./redis-auth.js')
const url = require('./url.js')

/**
 * What people pass to `createClient` and `createCluster` of `redis` 4 to 6, and a `url` beside other settings, as
 * BullMQ and `redis` 3 have it.
 */
module.exports = {
  NAMES: ['credentialsProvider', 'database', 'defaults', 'rootNodes', 'socket', 'url'],

  refuse(input) {
    const { url: address, socket, rootNodes, defaults, db, database } = input
    if (rootNodes && !(Array.isArray(rootNodes) && rootNodes.every(namesServer))) {
      return '`rootNodes` must be a list such as [{ url }]'
    }
    const misplaced = rootNodes && OF_NODES.find((name) => input[name])
    if (misplaced) return `\`${misplaced}\` belongs in \`rootNodes\` or \`defaults\``
    if (rootNodes && Number(database))
      return 'the settings of a Cluster have no `database`: pass `db`'
    if (defaults && !rootNodes) return '`defaults` requires `rootNodes`'
    if (rootNodes) return redisCluster.refuse({ _options: { rootNodes, defaults } })
    if (socket && typeof socket !== 'object') return '`socket` must be an object'
    // The client would ignore it.
    const beside = socket && OF_SOCKET.find((name) => input[name])
    if (beside) return `\`${beside}\` belongs in \`socket\``
    if (socket && db !== undefined) return 'with `socket`, pass `database` instead of `db`'
    if (database !== undefined && (db !== undefined || !(address || socket))) {
      return 'settings have no `database`: pass `db`'
    }
    if (address && typeof address !== 'string' && !url.is(address)) {
      return '`url` must be a string or a URL'
    }
    return refuseSocket(socket)
  },

  /** @returns {object} the same in the names of our settings */
  translate({ url: address, socket, database, credentialsProvider, ...settings }) {
    if (settings.rootNodes) return ofCluster(settings)
    const all = { ...settings, ...(socket && ofSocket(socket)) }
    all.db ??= database
    // As in the clients, it goes before a password.
    if (credentialsProvider) {
      Object.assign(all, { username: undefined, password: undefined })
      Object.assign(all, loginOf({ credentialsProvider }, false))
    }
    if (!address) return all
    const said = saidBy(address, all)
    // The options of TLS are beside those of the socket.
    const tls = all.tls || (said.tls && (socket ?? said.tls))
    return { ...all, ...said, tls, sentinelTLS: all.sentinelTLS || said.sentinelTLS }
  },
}

/** Otherwise the client would take it for localhost. */
function namesServer(node) {
  return Boolean(node?.url || node?.socket?.host)
}

const OF_NODES = ['url', 'socket', 'credentialsProvider']

/** Our own settings apply where `defaults` says nothing. */
function ofCluster(settings) {
  const said = redisCluster.read({ _options: settings })
  const login = firstCredentials([said, settings])
  for (const name of Object.keys(said)) said[name] ??= settings[name] || undefined
  return { ...settings, ...said, ...login }
}

const OF_SOCKET = ['host', 'port', 'family', 'path', 'tls']

function ofSocket(socket) {
  const { host, port, family, path, tls } = socket
  return { host, port, family, path, tls: tls ? socket : undefined }
}

/** The URL takes precedence, as in the clients, except that there must not be two servers. */
function saidBy(address, settings) {
  const said = readUrl(address)
  for (const name of Object.keys(said)) if (!said[name] && name !== 'memory') delete said[name]
  const addresses = ['host', 'path', 'sentinels', 'cluster']
  const differs = (name) => url.unbracketed(settings[name]) !== url.unbracketed(said[name])
  const other = addresses.find((name) => settings[name] && differs(name))
  const isElsewhere = said.port && settings.port && Number(said.port) !== Number(settings.port)
  if (other || isElsewhere) {
    throw new TypeError(
      `Expected either \`url\` or \`${other ?? 'port'}\` in \`source\`; got both, and they differ`,
    )
  }
  // Some versions of `redis` let this URL go first, and others do not.
  if (said.db === '0' && Number(settings.db)) {
    throw new TypeError(
      'Expected either a `url` that ends in /0 or another database in `source`; got both, and they differ',
    )
  }
  if (said.password) said.credentials = undefined
  return said
}

function readUrl(address) {
  try {
    return url.read(address)
  } catch (error) {
    error.message = error.message.replace('`source`', '`url`')
    throw error
  }
}
