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
const { existsSync } = require('node:fs')
const path = require('node:path')
const { isOnPath } = require('./programs.js')
const { fail, runQuietly, log } = require('./progress.js')

const ROOT = path.join(__dirname, '..')

/** @type {Record<string, { program: string, major: number }>} Each conda-forge package is named after its program. */
const SERVERS = {
  redis: { program: 'redis-server', major: 8 },
  valkey: { program: 'valkey-server', major: 9 },
}

/** Scripts, Pub/Sub, ACLs, error replies, INFO and each topology. The other tests exercise our side of the connection. */
const TESTS = [
  'cli/doctor',
  'topologies/cluster',
  'topologies/cluster-database',
  'topologies/cluster-pubsub',
  'topologies/cluster-resharding',
  'errors/corrupt-data',
  'compat/data',
  'errors/error-replies',
  'topologies/eviction',
  'locking/fencing',
  'topologies/modes',
  'locking/semaphore',
  'locking/queue',
  'topologies/replicas',
  'topologies/acl',
  'topologies/sentinel',
  'clients/common-sources',
  'locking/multi-lock',
].map((name) => path.join('__test__', `${name}.test.js`))

/**
 * @param {string} name   a key of `SERVERS`
 * @returns {string} the path of the server's program
 */
function install(name) {
  const { program, major } = SERVERS[name]
  const prefix = path.resolve(ROOT, process.env.SERVERS_DIR ?? 'target/servers', name)
  const file = path.join(prefix, 'bin', program)
  if (existsSync(file) && versionOf(file).startsWith(`${major}.`)) return file

  if (!isOnPath('micromamba')) fail(`micromamba not found: it is needed to install ${program}`)
  log(`installing ${program} ${major} with micromamba…`)
  const channel = ['--override-channels', '--channel', 'conda-forge']
  const args = ['create', '--yes', '--prefix', prefix, ...channel, `${program}=${major}`]
  if (!runQuietly('micromamba', args)) fail(`could not install ${program} ${major}`)
  return file
}

/** @param {string} file */
function versionOf(file) {
  const { stdout } = spawnSync(file, ['--version'], { encoding: 'utf8' })
  return /v=(\S+)/.exec(stdout)?.[1] ?? ''
}

/**
 * @param {string} name   a key of `SERVERS`
 * @returns {boolean} whether all tests passed
 */
function passesOn(name) {
  const file = install(name)
  log(`testing with ${name} ${versionOf(file)}`)
  const flags = ['--test', '--test-concurrency=4', '--test-timeout=180000', '--test-reporter=spec']
  const { status } = spawnSync(process.execPath, ['scripts/plain-node.js', ...flags, ...TESTS], {
    cwd: ROOT,
    env: { ...process.env, REDIS_SERVER: file },
    stdio: 'inherit',
  })
  return status === 0
}

const names = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(SERVERS)
const unknown = names.find((name) => !Object.hasOwn(SERVERS, name))
if (unknown !== undefined) fail(`expected ${Object.keys(SERVERS).join(' or ')}; got ${unknown}`)
// The test runner skips a missing file without an error.
const missing = TESTS.find((file) => !existsSync(path.join(ROOT, file)))
if (missing) fail(`${missing} does not exist: update the list in scripts/test-servers.js`)

const failed = names.filter((name) => !passesOn(name))
if (failed.length > 0) fail(`tests failed with ${failed.join(' and ')}`)
