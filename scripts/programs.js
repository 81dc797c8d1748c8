// @ts-check
'use strict'

// Finds the programs that the demo, the tests and the benchmark run. `install.js` installs missing ones.

const { spawnSync } = require('node:child_process')
const { accessSync, constants } = require('node:fs')
const path = require('node:path')

/**
 * @typedef {object} Program
 * @property {string} title   what is needed, for messages
 * @property {string[]} names   of its executables, in order of preference
 * @property {string} [variable]   the environment variable that names an executable instead
 * @property {number} minVersion   the oldest suitable major version
 * @property {(file: string) => boolean} isSuitable
 * @property {string} [alias]   another name of its executable, under which that behaves differently
 * @property {{ apt: string, brew: string, conda?: string }} packages
 */

/** @type {Program} The tests use its Cluster options and channel permissions. */
const REDIS = {
  title: 'Redis 7 or newer (or Valkey) with TLS',
  names: ['redis-server', 'valkey-server'],
  variable: 'REDIS_SERVER',
  minVersion: 7,
  isSuitable: (file) => Number.parseInt(redisVersion(file)) >= REDIS.minVersion && hasTls(file),
  // Debian's redis-server package only adds a link to this executable, and a service without a password.
  alias: 'redis-check-rdb',
  packages: { apt: 'redis-tools', brew: 'redis', conda: 'redis-server' },
}

/** @type {Program} Enough for the demo. */
const ANY_REDIS = {
  ...REDIS,
  title: 'Redis',
  minVersion: 0,
  isSuitable: (file) => redisVersion(file) !== '',
}

/** @type {Program} The `openssl` of macOS is LibreSSL, which cannot create the tests' certificates. */
const OPENSSL = {
  title: 'OpenSSL 3 or newer',
  names: ['openssl'],
  minVersion: 3,
  isSuitable: (file) =>
    Number(/^OpenSSL (\d+)/m.exec(outputOf(file, ['version']))?.[1]) >= OPENSSL.minVersion,
  packages: { apt: 'openssl', brew: 'openssl@3', conda: 'openssl' },
}

/** @type {Program} */
const WRK = {
  title: 'wrk',
  names: ['wrk'],
  minVersion: 0,
  isSuitable: () => true,
  packages: { apt: 'wrk', brew: 'wrk' },
}

/** The environment for starting a program. Redis 7.2 and newer exit at once if the user's locale is not installed. */
function withCLocale() {
  return { ...process.env, LC_ALL: 'C' }
}

/**
 * Returns the first suitable executable on the PATH or in the program's local prefix. One that its
 * variable names is returned even if it is not suitable, so that any version can be tried.
 *
 * @param {Program} program
 * @returns {string | undefined}
 */
function findProgram(program) {
  const named = process.env[program.variable ?? '']
  if (named) return executables(named)[0]
  return candidates(program).find(program.isSuitable)
}

/**
 * All executables of a program, suitable or not.
 *
 * @param {Program} program
 */
function candidates(program) {
  const prefix = path.join(localPrefix(program), 'bin')
  return program.names.flatMap((name) => executables(name, [prefix]))
}

/** @type {Map<Program, string>} */
const found = new Map()

/**
 * Like `findProgram`, but remembers the result, and throws if there is none.
 *
 * @param {Program} program
 */
function requireProgram(program) {
  const file = found.get(program) ?? findProgram(program)
  if (!file) throw new Error(`${program.title} was not found: "npm test" installs it`)
  found.set(program, file)
  return file
}

/**
 * The folder in target/ into which a program is linked, or installed by micromamba.
 *
 * @param {Program} program
 */
function localPrefix({ names }) {
  return path.join(__dirname, '../target/programs', names[0])
}

/**
 * @param {string} file   a Redis or Valkey server
 * @returns {string} such as 7.0.15; empty if it does not run
 */
function redisVersion(file) {
  return /v=(\S+)/.exec(outputOf(file, ['--version']))?.[1] ?? ''
}

/**
 * Redis is built without TLS by default. With no certificate, either build exits before it listens.
 *
 * @param {string} file
 */
function hasTls(file) {
  const log = outputOf(file, ['--port', '0', '--bind', '127.0.0.1', '--tls-port', '1'])
  return !/Bad directive|Failed finding TLS/.test(log)
}

/**
 * What a program prints on both streams; empty if it cannot be started.
 *
 * @param {string} file
 * @param {string[]} args
 */
function outputOf(file, args) {
  const { output } = spawnSync(file, args, {
    encoding: 'utf8',
    env: withCLocale(),
    timeout: 30_000,
  })
  return output?.join('') ?? ''
}

/** @param {string} name */
function isOnPath(name) {
  return executables(name).length > 0
}

/**
 * The executables of this name on the PATH, and then in `folders`.
 *
 * @param {string} name   or a path
 * @param {string[]} [folders]
 */
function executables(name, folders = []) {
  const suffixes = process.platform === 'win32' ? ['.exe', '.cmd', ''] : ['']
  const isPath = path.basename(name) !== name
  return (isPath ? ['.'] : [...(process.env.PATH ?? '').split(path.delimiter), ...folders])
    .flatMap((folder) => suffixes.map((suffix) => path.resolve(folder, name + suffix)))
    .filter(isExecutable)
}

/** @param {string} file */
function isExecutable(file) {
  try {
    accessSync(file, constants.X_OK)
    return true
  } catch {
    return false
  }
}

module.exports = {
  ...{ ANY_REDIS, OPENSSL, REDIS, WRK },
  ...{
    candidates,
    localPrefix,
    executables,
    findProgram,
    isOnPath,
    outputOf,
    redisVersion,
    requireProgram,
    withCLocale,
  },
}
