'use strict'

// Prepares a machine that has only Node and Rust for `npm run demo`, `npm test` and `npm run bench`. If
// everything is installed, it ends at once.
//
//   --debug   Any up-to-date addon will do; a missing one is built without optimisation, in a third of the
//             time. Without this flag, a debug addon is replaced by an optimised one.
//   --demo    Any Redis will do, or none.

const { parseArgs } = require('node:util')
const { buildAddon } = require('./addon.js')
const { installProgram } = require('./install.js')
const { installPackages } = require('./packages.js')
const { ANY_REDIS, OPENSSL, REDIS } = require('./programs.js')
const { fail } = require('./progress.js')

const { values } = parseArgs({ options: { debug: { type: 'boolean' }, demo: { type: 'boolean' } } })

if (values.demo) {
  if (!process.env.REDIS_URL) installProgram(ANY_REDIS, { isOptional: true })
} else {
  if (process.platform === 'win32') {
    fail('the tests and the benchmark need WSL on Windows: run "wsl --install", and clone there')
  }
  for (const program of [REDIS, OPENSSL]) installProgram(program)
}

installPackages()

if (values.debug) buildAddon('debug', { reuseAny: true })
else buildAddon('release')
