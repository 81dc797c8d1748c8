'use strict'

const fs = require('node:fs')
const path = require('node:path')
const { log, fail, npm } = require('./progress.js')

const ROOT = path.join(__dirname, '..')

/** Installs what package-lock.json lists, unless node_modules already has it. */
function installPackages(directory = ROOT) {
  if (isInstalled(directory)) return

  log('installing npm packages…')
  // `npm ci` refuses a lock file without versions for the optional packages of other platforms.
  const install = directory === ROOT ? ['ci'] : ['install', '--no-save']
  const done = npm(
    ...[...install, '--prefix', directory, '--no-audit', '--no-fund', '--loglevel=error'],
    // The addon is built in a separate step that shows its progress.
    '--ignore-scripts',
    '--include=dev', // NODE_ENV may say otherwise.
  )
  if (!done) fail('could not install the npm packages; see the errors above')
}

/** Whether the node_modules in `location` has all that the package-lock.json in `directory` lists. */
function isInstalled(directory, location = directory) {
  const wanted = readPackages(path.join(directory, 'package-lock.json'))
  const present = readPackages(path.join(location, 'node_modules', '.package-lock.json'))
  return Object.entries(wanted).every(
    ([name, { version, optional }]) =>
      name === '' || optional || present[name]?.version === version,
  )
}

function readPackages(file) {
  try {
    return JSON.parse(fs.readFileSync(file, 'utf8')).packages
  } catch (error) {
    if (error.code === 'ENOENT') return {}
    throw error
  }
}

module.exports = { installPackages, isInstalled }
