'use strict'

const path = require('node:path')
const { installPackages } = require('../scripts/packages.js')
const { fail, runQuietly } = require('../scripts/progress.js')

/** Installs the other libraries, as listed in this directory's package-lock.json. */
function installContenders() {
  installPackages(__dirname)
}

/** Builds `bare/`, unless that has been done. */
function buildBare() {
  const target = path.join(__dirname, '..', 'target', 'bare')
  const done = runQuietly('cargo', [
    ...['build', '--release', '--locked'],
    ...['--manifest-path', path.join(__dirname, 'bare', 'Cargo.toml'), '--target-dir', target],
  ])
  if (!done) fail('cargo build failed, see above')
}

module.exports = { installContenders, buildBare }
