// @ts-check
'use strict'

// Defines the Node test suites. A new test file or folder belongs to `main` and `slow` without being listed.

const path = require('node:path')
const { entriesOf, namesIn } = require('./sources.js')

const TESTS = path.join(__dirname, '..')

/** Folders outside `main`. Their tests are CPU-bound or need preparation, and other npm scripts run them. */
const SEPARATE = ['installed', 'leaks', 'postgres', 'released']

/** The Node tests of `npm test`. A file belongs here if it takes a few seconds at most, and tolerates a busy machine. */
const QUICK = [
  'smoke',
  'cli/arguments',
  'cli/release',
  'clients/common-sources',
  'clients/copied',
  'clients/maintenance-handoff',
  'clients/options-objects',
  'clients/release-order',
  'clients/release-order-reconnect',
  'compat/clients',
  'compat/last-try',
  'compat/random-wrappers',
  'compat/validation',
  'docs/benchmarks',
  'docs/child-process',
  'docs/declarations',
  'docs/layers',
  'docs/lost-lock',
  'docs/migration',
  'docs/move-server',
  'docs/replace-client',
  'docs/shared-redis',
  'docs/shutdown-recipe',
  'docs/stream-recipe',
  'docs/testing-recipes',
  'errors/abort',
  'errors/ignored-arguments',
  'errors/kept-connection',
  'errors/options',
  'errors/outcomes',
  'errors/overload',
  'errors/redact',
  'locking/adopt',
  'locking/await-using',
  'locking/by-id',
  'locking/defaults',
  'locking/drain',
  'locking/expiry',
  'locking/fencing',
  'locking/leases',
  'locking/multi-lock-sequential',
  'locking/repeated-release',
  'locking/result-order',
  'locking/semaphore',
  'locking/signals',
  'locking/waiting',
  'runtime/handoffs',
  'runtime/native-methods',
  'runtime/option-encoding',
  'runtime/platform',
  'runtime/starvation',
  'tls/damaged-input',
  'tls/rotation',
  'topologies/contract',
  'topologies/mixed-permits',
  'topologies/polling-loss',
  'web-locks/abort-and-close',
  'web-locks/inspect',
  'web-locks/lazy-result',
  'web-locks/lead',
  'web-locks/lost-grant',
  'web-locks/reentrant',
  'web-locks/request',
  'web-locks/semaphore',
  'web-locks/several-names',
  'web-locks/used-after-release',
]

/** Tests that depend on the server's version: scripts, Pub/Sub, ACLs, error replies, INFO and each topology. */
const SERVERS = [
  'cli/doctor',
  'clients/common-sources',
  'compat/data',
  'errors/corrupt-data',
  'errors/error-replies',
  'locking/adopt',
  'locking/fencing',
  'locking/multi-lock',
  'locking/queue',
  'locking/semaphore',
  'topologies/acl',
  'topologies/cluster',
  'topologies/cluster-database',
  'topologies/cluster-pubsub',
  'topologies/cluster-resharding',
  'topologies/contract',
  'topologies/eviction',
  'topologies/maintenance',
  'topologies/modes',
  'topologies/replicas',
  'topologies/sentinel',
  'topologies/sentinel-failover',
]

/** The other tests need Unix sockets, signals or a POSIX shell. */
const WINDOWS = ['installed/package', 'installed/redis', 'installed/types', 'platforms/portable']

const FILES = entriesOf(TESTS)
  .filter((entry) => entry.isDirectory())
  .flatMap(({ name }) => namesIn(path.join(TESTS, name)).map((file) => `${name}/${file}`))
  .filter((file) => file.endsWith('.test.js'))

/** @type {Record<string, () => string[]>} */
const SUITES = {
  main: () => without(FILES, testFiles(SEPARATE)),
  quick: () => testFiles(QUICK),
  slow: () => without(SUITES.main(), SUITES.quick()),
  servers: () => testFiles(SERVERS),
  windows: () => testFiles(WINDOWS),
}

/**
 * Lists test files, each once. Throws if a name selects none.
 *
 * @param {string[]} names   suites (`quick`), folders (`locking`) or files (`locking/queue`)
 * @returns {string[]} paths relative to `__test__/`
 */
function testFiles(names) {
  return [...new Set(names.flatMap(select))]
}

/** @param {string} name */
function select(name) {
  if (Object.hasOwn(SUITES, name)) return SUITES[name]()
  const files = FILES.filter((file) => file === `${name}.test.js` || file.startsWith(`${name}/`))
  if (files.length > 0) return files
  const suites = Object.keys(SUITES).join(', ')
  throw new Error(
    `expected a suite (${suites}), a folder of __test__ or a file such as locking/queue; got '${name}'`,
  )
}

/**
 * @param {string[]} files
 * @param {string[]} excluded
 */
function without(files, excluded) {
  return files.filter((file) => !excluded.includes(file))
}

module.exports = { testFiles }
