// @ts-check
'use strict'

// Runs the tests that depend on the server's behaviour against current servers, and those that need PostgreSQL.
// Installs the servers from conda-forge with micromamba if they are missing.
//
//   npm run test:servers             all servers
//   npm run test:servers -- valkey   only these
//
// They are installed in SERVERS_DIR, by default target/servers. As root, PostgreSQL is installed in a temporary folder.

const { spawnSync } = require('node:child_process')
const fs = require('node:fs')
const path = require('node:path')
const { createCondaPrefix } = require('./install.js')
const { outputOf, redisVersion } = require('./programs.js')
const { fail, log } = require('./progress.js')

const ROOT = path.join(__dirname, '..')

const POSTGRES_MAJOR = 18

/** @type {Record<string, () => boolean>} Each installs a server, and returns whether all of its tests passed. */
const SERVERS = {
  redis: () => passesOnRedis('redis', 8),
  valkey: () => passesOnRedis('valkey', 9),
  postgres: passesOnPostgres,
}

/**
 * @param {string} name   `redis` or `valkey`
 * @param {number} major
 */
function passesOnRedis(name, major) {
  // The conda-forge package is named after its program.
  const program = `${name}-server`
  const prefix = prefixOf(name)
  const file = path.join(prefix, 'bin', program)
  if (!redisVersion(file).startsWith(`${major}.`)) install(prefix, program, major)
  log(`testing with ${name} ${redisVersion(file)}`)
  // Unlike Redis 7.0, these servers exit if they inherit a locale that is not installed.
  return passes(['--concurrency=4', 'servers'], { REDIS_SERVER: file, LANG: 'xx_XX.UTF-8' })
}

function passesOnPostgres() {
  // PostgreSQL refuses to run as root, and the user that runs it instead may not be able to enter this checkout.
  const prefix = process.getuid?.() === 0 ? temporaryPrefix() : prefixOf('postgres')
  const bin = path.join(prefix, 'bin')
  const version = () => /\d+\.\d+/.exec(outputOf(path.join(bin, 'postgres'), ['--version']))?.[0]
  if (!version()?.startsWith(`${POSTGRES_MAJOR}.`)) install(prefix, 'postgresql', POSTGRES_MAJOR)
  log(`testing with postgres ${version()}`)
  return passes(['postgres'], { POSTGRES_BIN: bin })
}

/** @param {string} name */
function prefixOf(name) {
  return path.resolve(ROOT, process.env.SERVERS_DIR ?? 'target/servers', name)
}

/** A folder that all users can read, and that is removed at exit. */
function temporaryPrefix() {
  const folder = fs.mkdtempSync('/tmp/dist-lock-servers-')
  process.on('exit', () => fs.rmSync(folder, { recursive: true, force: true }))
  fs.chmodSync(folder, 0o755)
  return path.join(folder, 'postgres')
}

/**
 * @param {string} prefix
 * @param {string} name   of a conda-forge package
 * @param {number} major
 */
function install(prefix, name, major) {
  if (!createCondaPrefix(prefix, [`${name}=${major}`])) fail(`could not install ${name} ${major}`)
}

/**
 * @param {string[]} args   of test-node.js
 * @param {Record<string, string>} env
 */
function passes(args, env) {
  const { status } = spawnSync(process.execPath, ['scripts/test-node.js', ...args], {
    cwd: ROOT,
    env: { ...process.env, ...env },
    stdio: 'inherit',
  })
  return status === 0
}

const names = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(SERVERS)
const unknown = names.find((name) => !Object.hasOwn(SERVERS, name))
if (unknown !== undefined) fail(`expected ${Object.keys(SERVERS).join(' or ')}; got ${unknown}`)

const failed = names.filter((name) => !SERVERS[name]())
if (failed.length > 0) fail(`tests failed with ${failed.join(' and ')}`)
