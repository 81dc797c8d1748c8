'use strict'

// Prepares a machine that has only Node and Rust for `npm run demo`, `npm test` and `npm run bench`. If
// everything is installed, it ends at once.
//
//   --debug            Any up-to-date addon will do; a missing one is built without optimisation, in a third of the
//                      time. Without this flag, a debug addon is replaced by an optimised one.
//   --optional-redis   Continue if no Redis server can be found or installed.

const { parseArgs } = require('node:util')
const { installPackages } = require('./packages.js')
const { installPrograms, tryInstallRedis } = require('./programs.js')
const { buildAddon } = require('./addon.js')

const { values } = parseArgs({
  options: { debug: { type: 'boolean' }, 'optional-redis': { type: 'boolean' } },
})

installPackages()

if (!values['optional-redis']) installPrograms()
else if (!process.env.REDIS_URL) tryInstallRedis()

if (values.debug) buildAddon('debug', { reuseAny: true })
else buildAddon('release')
