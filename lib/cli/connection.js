'use strict'

const fs = require('node:fs')
const { setTimeout: sleep } = require('node:timers/promises')
const { read: readUrl } = require('../config/clients/url.js')
const { Manager } = require('../api/manager.js')
const { MAX_TIMER_DELAY, withDefaults } = require('../config/options.js')
const { toSource } = require('../config/source.js')
const { duration } = require('./duration.js')
const { trimAndUnquote, secretVariable, variable } = require('./environment.js')
const { UsageError } = require('./errors.js')

/** The options of every command that connects to Redis. */
const CONNECTION_OPTIONS = {
  url: { type: 'string', multiple: true },
  prefix: { type: 'string' },
  cert: { type: 'string' },
  key: { type: 'string' },
  'connect-timeout': { type: 'string' },
}

const DEFAULT_URL = 'redis://localhost:6379'

/**
 * Makes the manager that the command line and the environment describe.
 *
 * @param {Record<string, any>} values   of the options above
 * @param {object} [options]   other options of the manager
 * @param {object[]} [servers]   those to connect to, if not all
 */
function connect(values, options, servers = serversOf(values)) {
  const connectTimeout = duration('connect-timeout', values['connect-timeout'] ?? '10s', {
    least: 1,
    most: MAX_TIMER_DELAY,
  })
  const keyPrefix = values.prefix ?? variable('DIST_LOCK_PREFIX') ?? 'lock:'
  return understand(urlsOf(values).name, () => {
    const source = toSource(servers.length === 1 ? servers[0] : servers)
    const manager = new Manager(source, withDefaults({ keyPrefix, connectTimeout, ...options }))
    // Connects to nothing yet, but finds out which settings do not go together.
    manager.locker()
    return manager
  })
}

/**
 * The settings of one server, or those of independent servers, where a majority holds a lock.
 *
 * @param {Record<string, any>} values
 * @returns {object[]}
 */
function serversOf(values) {
  const { name, urls } = urlsOf(values)
  return urls.map((url) => understand(name, () => readServer(url, name === '--url', values)))
}

/** Several URLs may be in one text. */
const BETWEEN_URLS = /["']?[\s,;]+["']?(?=[a-z+]+:\/\/|memory:)/i

/**
 * @param {Record<string, any>} values
 * @returns {{ name?: string, urls: string[] }} the URLs, and where they come from
 */
function urlsOf({ url }) {
  const name = url ? '--url' : ['DIST_LOCK_URL', 'REDIS_URL'].find(variable)
  const texts = url?.map(trimAndUnquote) ?? [name ? variable(name) : DEFAULT_URL]
  if (texts.includes('')) throw new UsageError('Expected --url to be a URL; got an empty string')
  return { name, urls: texts.flatMap((text) => text.split(BETWEEN_URLS)) }
}

function readServer(url, isGiven, values) {
  const settings = readUrl(url)
  if (settings.memory !== undefined) return url
  return { ...settings, ...login(settings, isGiven), ...certificate(settings, values) }
}

/** The client certificate, which Redis wants unless it is told not to. */
function certificate({ tls, sentinelTLS }, values) {
  const names = ['cert', 'key'].filter((name) => values[name] !== undefined)
  if (names.length === 0) return {}
  if (names.length === 1) throw new UsageError('Expected both --cert and --key')
  if (!tls) throw new UsageError('Expected a URL with TLS, such as rediss://, for --cert and --key')
  const pair = Object.fromEntries(names.map((name) => [name, readFile(name, values[name])]))
  return { tls: pair, sentinelTLS: sentinelTLS && pair }
}

/** What was read, by the name of the file: a pipe can be read only once. */
const files = new Map()

function readFile(name, file) {
  try {
    if (!files.has(file)) files.set(file, fs.readFileSync(file))
    return files.get(file)
  } catch ({ code }) {
    throw new UsageError(`Expected --${name} to be a readable file (${code})`)
  }
}

/**
 * The user and the password that the environment has for a server: all users of a machine can see those on the command
 * line. But what is written there counts, and the password of one user is not sent for another.
 */
function login(written, isGiven) {
  const username = variable('DIST_LOCK_USERNAME')
  const password = secretVariable('DIST_LOCK_PASSWORD')
  if (isGiven && (written.password || isDifferentUser(written, username))) return {}
  return { ...(username && { username }), ...(password && { password }) }
}

function isDifferentUser(written, username) {
  return Boolean(username && written.username) && written.username !== username
}

/** Calls `read`, whose errors speak of a `source` and its parts, and not of what the user has written. */
function understand(name = 'the default URL', read) {
  try {
    return read()
  } catch (error) {
    const message = error.message
      .replace(/(?:the URL )?`source(?:\[\d+\])?`/, name)
      .replace('`minReplicas`', '--min-replicas')
      .replace(/^Expected (`[^`]*`)/, `Expected $1 in ${name}`)
    throw new UsageError(message)
  }
}

/** The server's address without user and password, fit to be shown. */
function address(settings) {
  const { memory, members, sentinels, cluster, path, host, port, db, tls } = settings
  if (members !== undefined) return members.map(address).join(' ')
  if (memory !== undefined) return `memory:${memory}`
  if (path !== undefined) return `unix://${path}${db ? `?db=${db}` : ''}`
  const scheme = tls ? 'rediss' : 'redis'
  const database = db ? `/${db}` : ''
  const all = (settings) => settings.addresses.map(hostPort).join(',')
  if (cluster) return `${scheme}+cluster://${all(cluster)}${database}`
  if (sentinels) return `${scheme}+sentinel://${all(sentinels)}${database}?name=${sentinels.name}`
  return `${scheme}://${hostPort({ host, port })}${database}`
}

function hostPort({ host, port }) {
  return `${host.includes(':') ? `[${host}]` : host}:${port}`
}

/** Leaves independent servers a second to undo or release once a majority has answered: the exit would cut that off. */
async function waitForRemainingNodes(source) {
  if (source.settings().members) await sleep(1000)
}

module.exports = {
  CONNECTION_OPTIONS,
  address,
  connect,
  isDifferentUser,
  serversOf,
  urlsOf,
  waitForRemainingNodes,
}
