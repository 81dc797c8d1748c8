'use strict'

const { spawnSync } = require('node:child_process')
const { accessSync, constants } = require('node:fs')
const path = require('node:path')
const { log, fail, runQuietly } = require('./progress.js')

/** Installs the programs that the tests need if they are missing, or ends the script. */
function installPrograms() {
  const missing = []
  if (!redisServer()) missing.push('redis-server')
  if (!isOnPath('openssl')) missing.push('openssl')
  if (missing.length > 0 && !aptInstall(missing)) {
    fail(`${missing.join(' and ')} must be installed and on the PATH to run the tests`)
  }
}

/** Installs a program from the Debian package of its name if it is missing, or ends the script. */
function installProgram(name) {
  if (isOnPath(name) || aptInstall([name])) return
  fail(`${name} was not found: run "sudo apt-get install ${name}" or "brew install ${name}"`)
}

/** Installs a Redis server if none is found and apt-get can be used; otherwise does nothing. */
function tryInstallRedis() {
  if (!redisServer()) aptInstall(['redis-server'])
}

/**
 * @param {string[]} packages   Debian's names
 * @returns {boolean} `false` without apt-get or root, or if the installation fails
 */
function aptInstall(packages) {
  const admin = isOnPath('apt-get') && administrator()
  if (!admin) return false

  log(`installing ${packages.join(' and ')} with apt-get…`)
  const aptGet = (...args) => run([...admin, 'env', ...QUIET, 'apt-get', ...args])
  // If the update fails, the old package lists may still be good enough.
  aptGet('update')
  return aptGet('install', '-y', '--no-install-recommends', ...packages)
}

/** RUNLEVEL=1 keeps the package from starting a server on port 6379. */
const QUIET = ['DEBIAN_FRONTEND=noninteractive', 'RUNLEVEL=1']

/** The program to start as a server: the one that REDIS_SERVER names, or one that is there. */
function redisServer() {
  const { REDIS_SERVER: named } = process.env
  return (named ? [named] : ['redis-server', 'valkey-server']).find(isOnPath)
}

/** The prefix of a command that needs root; undefined if we cannot become root without a password. */
function administrator() {
  if (process.getuid?.() === 0) return []
  if (isOnPath('sudo') && spawnSync('sudo', ['-n', 'true']).status === 0) return ['sudo', '-n']
}

function run([command, ...args]) {
  return runQuietly(command, args)
}

function isOnPath(program) {
  const suffixes = process.platform === 'win32' ? ['.exe', '.cmd'] : ['']
  return process.env.PATH.split(path.delimiter).some((dir) =>
    suffixes.some((suffix) => isExecutable(path.resolve(dir, program + suffix))),
  )
}

function isExecutable(file) {
  try {
    accessSync(file, constants.X_OK)
    return true
  } catch {
    return false
  }
}

module.exports = { installProgram, installPrograms, isOnPath, redisServer, tryInstallRedis }
