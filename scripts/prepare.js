'use strict'

// npm runs this after `npm install` in a clone, before `npm pack`, for `npm install git+…` and, before npm 12, for
// `npm install <folder>`. It builds an optimised addon, which needs Rust and none of the devDependencies.

const path = require('node:path')
const { buildAddon } = require('./addon.js')

const { npm_command, npm_config_global, npm_config_local_prefix } = process.env

/**
 * Only installing the clone's own dependencies may keep a debug addon: every other command passes the addon on to users.
 * A git install is such an install too, but in a new clone, which has no addon to keep.
 */
const isInstallInClone =
  ['install', 'ci'].includes(npm_command) &&
  npm_config_global !== 'true' &&
  npm_config_local_prefix === path.join(__dirname, '..')

buildAddon('release', { reuseAny: isInstallInClone })
