'use strict'

// Builds a lock manager from the connection options and environment variables.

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
  cacert: { type: 'string' },
  cert: { type: 'string' },
  key: { type: 'string' },
  'connect-timeout': { type: 'string' },
}

const DEFAULT_URL = 'redis://localhost:6379'

/** In milliseconds. */
const DEFAULT_CONNECT_TIMEOUT = 10_000

/**
 * Creates the manager that the command line and the environment describe.
 *
 * @param {Record<string, any>} values   the parsed `CONNECTION_OPTIONS`
 * @param {object} [options]   additional manager options
 * @param {object[]} [servers]   the servers to use; all by default
 */
function connect(values, options, servers = serversOf(values)) {
  const connectTimeout = connectTimeoutOf(values)
  const keyPrefix = values.prefix ?? variable('DIST_LOCK_PREFIX') ?? 'lock:'
  return withUsageErrors(urlsOf(values).name, () => {
    const source = toSource(servers.length === 1 ? servers[0] : servers)
    const manager = new Manager(source, withDefaults({ keyPrefix, connectTimeout, ...options }))
    // Validates the combination of settings, without connecting.
    manager.locker()
    return manager
  })
}

/**
 * @param {Record<string, any>} values
 * @returns {number} milliseconds
 */
function connectTimeoutOf({ 'connect-timeout': text }) {
  if (text === undefined) return DEFAULT_CONNECT_TIMEOUT
  return duration('connect-timeout', text, { min: 1, max: MAX_TIMER_DELAY })
}

/**
 * The settings of each server: one, or several for Redlock.
 *
 * @param {Record<string, any>} values
 * @returns {object[]}
 */
function serversOf(values) {
  const { name, urls } = urlsOf(values)
  return urls.map((url) => withUsageErrors(name, () => readServer(url, name === '--url', values)))
}

/** Separates several URLs in one string. */
const URL_SEPARATOR = /["']?[\s,;]+["']?(?=[a-z+]+:\/\/|memory:)/i

/**
 * @param {Record<string, any>} values
 * @returns {{ name?: string, urls: string[] }} the URLs, and where they come from
 */
function urlsOf({ url }) {
  const name = url ? '--url' : ['DIST_LOCK_URL', 'REDIS_URL'].find(variable)
  const texts = url?.map(trimAndUnquote) ?? [name ? variable(name) : DEFAULT_URL]
  if (texts.includes('')) throw new UsageError('Expected --url to be a URL; got an empty string')
  return { name, urls: texts.flatMap((text) => text.split(URL_SEPARATOR)) }
}

function readServer(url, isFromOption, values) {
  const settings = readUrl(url)
  if (settings.memory !== undefined) return url
  return {
    ...settings,
    ...credentialsFromEnv(settings, isFromOption),
    ...tlsFiles(settings, values),
  }
}

/** The TLS option that each flag sets. */
const TLS_FLAGS = { cacert: 'ca', cert: 'cert', key: 'key' }

/** Reads the trusted CAs, and the client certificate, which Redis requires by default with TLS. */
function tlsFiles({ tls, sentinelTLS }, values) {
  const names = Object.keys(TLS_FLAGS).filter((name) => values[name] !== undefined)
  if (names.length === 0) return {}
  if (names.includes('cert') !== names.includes('key'))
    throw new UsageError('Expected both --cert and --key')
  if (!tls)
    throw new UsageError(
      `Expected a URL with TLS, such as rediss://, for --${names.join(' and --')}`,
    )
  const options = Object.fromEntries(
    names.map((name) => [TLS_FLAGS[name], readFile(name, values[name])]),
  )
  return { tls: options, sentinelTLS: sentinelTLS && options }
}

/** File contents by path. A pipe can be read only once. */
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
 * The credentials from the environment, which unlike the command line is hidden from other users. A
 * password in --url takes precedence, and one user's password is never sent for another user.
 */
function credentialsFromEnv(fromUrl, isFromOption) {
  const username = variable('DIST_LOCK_USERNAME')
  const password = secretVariable('DIST_LOCK_PASSWORD')
  if (isFromOption && (fromUrl.password || isDifferentUser(fromUrl, username))) return {}
  return { ...(username && { username }), ...(password && { password }) }
}

function isDifferentUser(fromUrl, username) {
  return Boolean(username && fromUrl.username) && fromUrl.username !== username
}

/** Calls `read`, and rewrites its errors to name the CLI option or variable instead of `source`. */
function withUsageErrors(name = 'the default URL', read) {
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

/**
 * With Redlock, gives the slower nodes a second to roll back or release after the quorum has
 * replied. Exiting would cancel those requests.
 */
async function waitForRemainingNodes(source) {
  if (source.settings().nodes) await sleep(1000)
}

/** Milliseconds in which a slow or distant but healthy server replies. */
const SLOW_SERVER_GRACE = 2000

function slowServerGrace() {
  return sleep(SLOW_SERVER_GRACE, undefined, { ref: false })
}

module.exports = {
  CONNECTION_OPTIONS,
  DEFAULT_CONNECT_TIMEOUT,
  SLOW_SERVER_GRACE,
  connect,
  connectTimeoutOf,
  isDifferentUser,
  serversOf,
  slowServerGrace,
  urlsOf,
  waitForRemainingNodes,
}
