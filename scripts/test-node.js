// @ts-check
'use strict'

// Runs Node tests against the addon that is present. Builds nothing.
//
//   npm run test:node [-- [--verbose] [--concurrency N] NAME…]
//
// A name is a suite of __test__/support/suites.js, a folder or a file. The default is `main`.

const { spawnSync } = require('node:child_process')
const path = require('node:path')
const { parseArgs } = require('node:util')
const { testFiles } = require('../__test__/support/suites.js')
const { REDIS, findProgram } = require('./programs.js')
const { fail } = require('./progress.js')

function parseCommandLine() {
  try {
    const { values, positionals } = parseArgs({
      allowPositionals: true,
      options: { verbose: { type: 'boolean' }, concurrency: { type: 'string' } },
    })
    if (values.concurrency !== undefined && !/^[1-9]\d*$/.test(values.concurrency)) {
      fail(`--concurrency must be a positive integer; got '${values.concurrency}'`)
    }
    return { ...values, selected: testFiles(positionals.length > 0 ? positionals : ['main']) }
  } catch (error) {
    return fail(/** @type {Error} */ (error).message)
  }
}

const options = parseCommandLine()

const env = {
  ...process.env,
  // The tests start thousands of processes, and loading a CA bundle triples the startup time of each.
  NODE_EXTRA_CA_CERTS: undefined,
  // Otherwise each test file would run the server twice to check that it is suitable.
  REDIS_SERVER: findProgram(REDIS) ?? process.env.REDIS_SERVER,
}

/**
 * @param {string[]} files   relative to `__test__/`
 * @param {{ concurrency: number, timeout: number }} limits
 */
function run(files, { concurrency, timeout }) {
  if (files.length === 0) return
  const flags = [
    '--test',
    '--require=./__test__/support/exit-check.js',
    `--test-concurrency=${options.concurrency ?? concurrency}`,
    `--test-reporter=${options.verbose ? 'spec' : './__test__/support/reporter.js'}`,
  ]
  // Node 18 has neither flag.
  if (process.allowedNodeEnvironmentFlags.has('--disable-warning')) {
    flags.push('--disable-warning=DistLockWarning', `--test-timeout=${timeout}`)
  }
  const paths = files.map((file) => `__test__/${file}`)
  const { status } = spawnSync(process.execPath, [...flags, ...paths], {
    cwd: path.join(__dirname, '..'),
    env,
    stdio: 'inherit',
  })
  if (status !== 0) process.exitCode = 1
}

// The main suite mostly waits for Redis. The other tests are CPU-bound, so they run afterwards, and fewer at a time.
const main = new Set(testFiles(['main']))
const ioBound = options.selected.filter((file) => main.has(file))
const cpuBound = options.selected.filter((file) => !main.has(file))
run(ioBound, { concurrency: 6, timeout: 360_000 })
// Node 20 applies the timeout to a whole file, and one file runs the examples of every release.
run(cpuBound, { concurrency: 2, timeout: process.env.TEST_RELEASES ? 5_400_000 : 600_000 })
