'use strict'

// Cluster settings: seed nodes, credentials, the database and address maps.

const net = require('node:net')
const url = require('./clients/url.js')
const { describeValue } = require('../format/redact.js')
const { warn } = require('../diagnostics/warnings.js')

/**
 * Reads the seed nodes of a Cluster. Each may be `{ host, port }`, a URL, `'host:port'` or a port.
 *
 * @param {unknown} list
 * @returns {import('./settings.js').Read[]} the settings of each; at least one
 */
function startupNodes(list) {
  if (!Array.isArray(list) || list.length === 0) {
    throw new TypeError(
      `Expected \`cluster\` to be a list of one node or more; got ${describeValue(list)}`,
    )
  }
  return list.map(startupNode)
}

function startupNode(given) {
  const node = typeof given === 'string' ? given.trim() : given
  const isPort = typeof node === 'number' || (typeof node === 'string' && /^\d+$/.test(node))
  if (isPort) return { host: '127.0.0.1', port: Number(node) }
  if (typeof node === 'string' || url.is(node)) {
    const text = typeof node === 'string' ? node : node.href
    const read = url.read(text.includes('://') ? text : `redis://${text}`)
    if (read.host !== undefined) return read
  } else if (typeof node === 'object' && node !== null && !Array.isArray(node) && !node.path) {
    const { host, port, family, db, username, password, tls } = node
    return { host: host || 'localhost', port, family, db, username, password, tls }
  }
  throw new TypeError(
    `Expected each node of \`cluster\` to be { host, port }, a URL or 'host:port'; got ${describeValue(node)}`,
  )
}

/**
 * Returns the credentials of the first candidate that has a password. If they lack a username, it
 * is taken from a candidate that has a username but no password.
 *
 * @param {import('./settings.js').Read[]} candidates
 */
function firstCredentials(candidates) {
  const userOnly = candidates.find((candidate) => candidate.username && !hasPassword(candidate))
  const { username, password, credentials } = candidates.find(hasPassword) ?? {}
  return { username: username || userOnly?.username, password, credentials }
}

function hasPassword({ password, credentials }) {
  return ![undefined, null, '', false].includes(credentials ?? password)
}

/** The databases that this thread has warned about. */
const warned = new Set()

/**
 * Warns if a Cluster client, or one of its nodes, names a database other than 0. Locks do not follow it: released
 * versions lock in database 0, and would not exclude a process that locks in another.
 *
 * @param {unknown[]} databases
 */
function warnOfIgnoredDatabase(databases) {
  const db = databases.map(Number).find((number) => number > 0)
  if (db === undefined || warned.has(db)) return
  warned.add(db)
  warn(
    'DIST_LOCK_CLUSTER_DATABASE',
    `the Cluster client uses database ${db}, but its locks are in database 0`,
    `They do not exclude those of dist-lock 2, which locks in database ${db}. To lock there, pass the settings ` +
      `{ cluster, db: ${db} }, and stop all processes that lock in database 0 first. Pass \`db: 0\` to stay there ` +
      'without this warning.',
  )
}

/** Sample input for an address function, from the ranges reserved for documentation. Nothing connects to these. */
const SAMPLE_NODES = [
  { host: '192.0.2.1', port: 8500 },
  { host: '198.51.100.2', port: 8501 },
]

/**
 * Translates a `nodeAddressMap` or `natMap` function into a TLS `servername`; the addon cannot call one.
 *
 * That works for the function that Azure Managed Redis recommends. Its nodes announce IP addresses that their
 * certificate does not list, so the function replaces each with the host name of the Cluster and keeps the port.
 * Throws a `TypeError` for any other function.
 *
 * @param {Function} map
 * @param {import('./settings.js').Address[]} seeds
 * @param {unknown} tls
 * @returns {string}
 */
function servernameFor(map, seeds, tls) {
  const [{ host: name }] = seeds
  const mapsToName = ({ host, port }) => {
    try {
      const mapped = map(`${host}:${port}`)
      return mapped.host === name && Number(mapped.port) === port
    } catch {
      return false
    }
  }
  const isOneName = !net.isIP(name) && seeds.every(({ host }) => host === name)
  if (tls && isOneName && SAMPLE_NODES.every(mapsToName)) return name
  throw new TypeError(
    "Expected `natMap` to be an object such as { '10.0.0.1:6379': { host, port } }, and likewise a client's " +
      '`nodeAddressMap`; got a function. If it only makes the TLS certificate match, pass the settings ' +
      '{ cluster, tls: { servername } } instead',
  )
}

module.exports = { firstCredentials, servernameFor, startupNodes, warnOfIgnoredDatabase }
