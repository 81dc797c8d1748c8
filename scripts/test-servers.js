// @ts-check
'use strict'

// Runs the tests that depend on the server's behaviour against current servers. Installs them from conda-forge with
// micromamba if they are missing.
//
//   npm run test:servers             all servers
//   npm run test:servers -- valkey   only these
//
// They are installed in SERVERS_DIR, by default target/servers.

const { spawnSync } = require('node:child_process')
const path = require('node:path')
const { createCondaPrefix } = require('./install.js')
const { redisVersion } = require('./programs.js')
const { fail, log } = require('./progress.js')

const ROOT = path.join(__dirname, '..')

/** @type {Record<string, { program: string, major: number }>} Each conda-forge package is named after its program. */
const SERVERS = {
  redis: { program: 'redis-server', major: 8 },
  valkey: { program: 'valkey-server', major: 9 },
}

/**
 * @param {string} name   a key of `SERVERS`
 * @returns {string} the path of the server's program
 */
function install(name) {
  const { program, major } = SERVERS[name]
  const prefix = path.resolve(ROOT, process.env.SERVERS_DIR ?? 'target/servers', name)
  const file = path.join(prefix, 'bin', program)
  const isInstalled =
    redisVersion(file).startsWith(`${major}.`) || createCondaPrefix(prefix, [`${program}=${major}`])
  return isInstalled ? file : fail(`could not install ${program} ${major}`)
}

/**
 * @param {string} name   a key of `SERVERS`
 * @returns {boolean} whether all tests passed
 */
function passesOn(name) {
  const file = install(name)
  log(`testing with ${name} ${redisVersion(file)}`)
  const { status } = spawnSync(
    process.execPath,
    ['scripts/test-node.js', '--concurrency=4', 'servers'],
    {
      cwd: ROOT,
      env: { ...process.env, REDIS_SERVER: file },
      stdio: 'inherit',
    },
  )
  return status === 0
}

const names = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(SERVERS)
const unknown = names.find((name) => !Object.hasOwn(SERVERS, name))
if (unknown !== undefined) fail(`expected ${Object.keys(SERVERS).join(' or ')}; got ${unknown}`)

const failed = names.filter((name) => !passesOn(name))
if (failed.length > 0) fail(`tests failed with ${failed.join(' and ')}`)
