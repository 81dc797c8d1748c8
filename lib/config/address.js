// @ts-check
'use strict'

// Describes servers for messages and logs, without credentials.

/** @typedef {Partial<import('./settings.js').ConnectionSettings>} Settings */

/**
 * The URL of a server, or the URLs of Redlock's servers.
 *
 * @param {Settings} settings
 * @returns {string}
 */
function address(settings) {
  const { memory, nodes, sentinels, cluster, path, db, tls } = settings
  if (nodes !== undefined) return nodes.map(address).join(' ')
  if (memory !== undefined) return `memory:${memory}`
  if (path !== undefined) return `unix://${path}${db ? `?db=${db}` : ''}`
  const scheme = tls ? 'rediss' : 'redis'
  const database = db ? `/${db}` : ''
  const servers = ((cluster ?? sentinels)?.addresses ?? [settings]).map(hostPort).join(',')
  if (cluster) return `${scheme}+cluster://${servers}${database}`
  if (sentinels) return `${scheme}+sentinel://${servers}${database}?name=${sentinels.name}`
  return `${scheme}://${servers}${database}`
}

/**
 * Like `address`, but names the database even if it is 0.
 *
 * @param {Settings} settings
 * @returns {string}
 */
function describeDatabase(settings) {
  const { memory, nodes, db } = settings
  if (nodes !== undefined) return nodes.map(describeDatabase).join(', ')
  if (memory !== undefined) return address(settings)
  return `database ${db ?? 0} of ${address({ ...settings, db: 0 })}`
}

/** @param {{ host?: string, port?: number }} server */
function hostPort({ host = '', port }) {
  return `${host.includes(':') ? `[${host}]` : host}:${port}`
}

module.exports = { address, describeDatabase }
