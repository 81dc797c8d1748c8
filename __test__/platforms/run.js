'use strict'

// `npm run test:platforms [RUN…]` builds the addons, runs tests with them and prints a table. The code for
// macOS and Windows is only checked with clippy. Any part of a run's name selects it:
// `npm run test:platforms arm64 bun clippy 'musl node@24'`.

const { spawnSync } = require('node:child_process')
const fs = require('node:fs')
const path = require('node:path')
const { platformOfTarget } = require('../../lib/binding/platform.js')
const { buildAddon } = require('../../scripts/addon.js')
const { installProgram } = require('../../scripts/install.js')
const { installPackages } = require('../../scripts/packages.js')
const { OPENSSL, REDIS } = require('../../scripts/programs.js')
const { fail, log } = require('../../scripts/progress.js')
const { VERSIONS, nodeBinary, programFromNpm } = require('../support/node-binaries.js')
const { testFiles } = require('../support/suites.js')
const { CLIPPY_TARGETS, passesClippy } = require('./clippy.js')
const { foreignNode } = require('./foreign.js')

const TESTS = path.join(__dirname, '..')
const LOGS = path.join(TESTS, '../target/platforms')

/** Tests that depend on the Node version: the binding, sockets, threads, callbacks, types and child processes. */
const SENSITIVE = [
  ...[
    'locking/await-using',
    'runtime/binding',
    'clients/credential-providers',
    'leaks/managers',
    'cli/run',
    'cli/run-stop',
  ],
  ...[
    'clients/runtime-commands',
    'locking/call-order',
    'errors/connection-failures',
    'compat/callbacks',
    'errors/abort',
    'runtime/bun-and-deno',
    'locking/signals',
    'locking/result-order',
    'runtime/handoffs',
    'runtime/starvation',
    'runtime/reloading',
    'runtime/test-runners',
    'runtime/frozen-globals',
    'compat/random-wrappers',
  ],
  ...['tls/options-parity', 'installed/types', 'runtime/workers', 'leaks/workers'],
]
/** Tests for emulated platforms, where starting a process takes seconds: few processes and no short timeouts. */
const QUICK = [
  ...[
    'locking/await-using',
    'locking/deadlines',
    'locking/call-order',
    'errors/connection-failures',
    'compat/callbacks',
    'errors/abort',
  ],
  ...['locking/large-listings', 'runtime/bun-and-deno', 'web-locks/request'],
]
const ALL = testFiles(['main', 'installed']).map((file) => file.replace('.test.js', ''))

const NEWEST = VERSIONS.at(-2)

const RUNS = [
  ...CLIPPY_TARGETS.map((target) => ({
    platform: platformOfTarget(target),
    runtime: 'clippy',
    target,
  })),
  ...VERSIONS.map((version) =>
    // The remaining tests need to run on only one version.
    onNode('linux-x64-gnu', version, version === NEWEST ? ALL : SENSITIVE),
  ),
  ...['20.18.0', '22.20.0', '24.19.0'].map((version) =>
    onNode('linux-x64-musl', version, SENSITIVE),
  ),
  onNode('linux-arm64-gnu', '24.21.0', QUICK),
  onNode('linux-arm64-musl', '24.19.0', QUICK),
  // The oldest version that the README names, and a current one.
  ...['bun@1.3.0', 'bun@1.5.0'].map((bun) => onOther(bun, '@oven/bun-linux-x64', 'bin/bun')),
  ...['deno@2.8.3', 'deno@2.9.6'].map((deno) => onOther(deno, '@deno/linux-x64-glibc', 'deno')),
]

function onNode(platform, version, tests) {
  const isNative = platform === 'linux-x64-gnu'
  const program = () => (isNative ? nodeBinary(version) : foreignNode(platform, version))
  return { platform, runtime: `node@${version}`, tests, program }
}

/** A run for Bun or Deno. The tests run on Node and start programs with the other runtime, found on the PATH. */
function onOther(runtime, name, file) {
  const [, version] = runtime.split('@')
  const find = () => path.dirname(programFromNpm(`${name}@${version}`, file))
  const program = () => nodeBinary(NEWEST)
  return { platform: 'linux-x64-gnu', runtime, tests: ['runtime/bun-and-deno'], program, find }
}

async function main(names) {
  const nameOf = ({ platform, runtime }) => `${platform} ${runtime}`
  const unknown = names.find((name) => !RUNS.some((run) => nameOf(run).includes(name)))
  if (unknown) fail(`no run is called ${unknown}, only\n  ${RUNS.map(nameOf).join('\n  ')}`)
  const runs = RUNS.filter(
    (run) => names.length === 0 || names.some((name) => nameOf(run).includes(name)),
  )

  const rows = [['PLATFORM', 'ADDON', 'NEEDS', 'ON', 'PASSED', 'FAILED']]
  for (const run of runs) {
    const { size, library, passed, failed } = run.target ? lint(run) : await buildAndTest(run)
    rows.push([run.platform, size, library, run.runtime, passed, failed])
    if (failed !== '0') process.exitCode = 1
  }
  const widths = rows[0].map((_, column) => Math.max(...rows.map((row) => row[column].length)))
  for (const row of rows) {
    console.log(
      row
        .map((cell, column) => cell.padEnd(widths[column]))
        .join('  ')
        .trimEnd(),
    )
  }
}

function lint({ target }) {
  const [passed, failed] = passesClippy(target) ? ['1', '0'] : ['0', '1']
  return { size: '-', library: '-', passed, failed }
}

async function buildAndTest(run) {
  installPackages()
  for (const program of [REDIS, OPENSSL]) installProgram(program)
  const addon = await buildAddon('portable', { platform: run.platform })
  const size = `${(fs.statSync(addon).size / 1e6).toFixed(1)} MB`
  return { size, library: libraryOf(addon), ...test(run) }
}

/** Runs tests and prints the failures. The full output goes to a log file. */
function test({ platform, runtime, tests, program, find }) {
  const node = program()
  const folders = [path.dirname(node), ...(find ? [find()] : []), process.env.PATH]
  const files = tests.map((name) => `${name}.test.js`)
  fs.mkdirSync(LOGS, { recursive: true })
  const logFile = path.join(LOGS, `${platform}-${runtime}.log`)
  const output = fs.openSync(logFile, 'w')
  log(`testing ${platform} on ${runtime}, see ${path.relative('', logFile)}…`)

  const args = ['--test', '--test-concurrency=3', '--test-reporter=spec', ...files]
  const { status } = spawnSync(node, args, {
    cwd: TESTS,
    env: { ...process.env, PATH: folders.join(path.delimiter) },
    stdio: ['ignore', output, output],
  })
  fs.closeSync(output)
  const logText = fs.readFileSync(logFile, 'utf8')
  const count = (what) => new RegExp(`^\\S+ ${what} (\\d+)$`, 'm').exec(logText)?.[1] ?? '?'
  const passed = count('pass')
  // The runner prints its counts even if it is stopped early.
  const failed = status !== 0 && count('fail') === '0' ? 'ended early' : count('fail')
  log(`${passed} passed, ${failed} failed`)
  const [, failures] = logText.split('failing tests:\n')
  if (failures) console.log(failures)
  return { passed, failed }
}

/** Returns the oldest glibc version that provides every symbol that the addon uses. */
function libraryOf(addon) {
  const versions = fs.readFileSync(addon, 'latin1').match(/(?<=GLIBC_)\d[\d.]+/g)
  if (!versions) return 'musl'
  return `glibc ${versions.sort((a, b) => a.localeCompare(b, 'en', { numeric: true })).at(-1)}`
}

main(process.argv.slice(2))
