'use strict'

// `npm run publish:tarballs [-- OPTION…]`: publishes the tarballs in dist/, as made by `npm run package -- --for-registry`
// on each platform. Options such as `--registry` or `--provenance` are passed on to npm.
//
// Versions that the registry already has are skipped, so an interrupted run can be repeated. The main package comes last,
// so that nobody can install it before its addons exist.

const { execFileSync, spawnSync } = require('node:child_process')
const fs = require('node:fs')
const path = require('node:path')
const { PREBUILT } = require('../lib/binding/platform.js')
const { name: MAIN, version } = require('../package.json')
const { log, fail } = require('./progress.js')
const { addonName, tarballName } = require('./tarballs.js')

const DIST = path.join(__dirname, '..', 'dist')

/** @param {string[]} options   for npm */
function main(options) {
  const names = [...PREBUILT.map(addonName), MAIN]
  const missing = names.map(tarballName).filter((file) => !fs.existsSync(path.join(DIST, file)))
  if (missing.length > 0) fail(`nothing was published, because dist/ lacks ${missing.join(', ')}`)
  if (!packedManifest(MAIN).optionalDependencies) {
    fail(`${tarballName(MAIN)} would not install its addon: npm run package -- --for-registry`)
  }

  for (const name of names) {
    if (isPublished(name, options)) log(`skipping ${name}@${version}: already in the registry`)
    else publish(name, options)
  }
}

/**
 * @param {string} name
 * @returns {Record<string, unknown>} the package.json inside the package's tarball
 */
function packedManifest(name) {
  const args = ['-xzOf', tarballName(name), 'package/package.json']
  return JSON.parse(execFileSync('tar', args, { cwd: DIST, encoding: 'utf8' }))
}

/**
 * Ends the script if the registry cannot be queried.
 *
 * @param {string} name
 * @param {string[]} options
 * @returns {boolean} whether the registry has this version of the package
 */
function isPublished(name, options) {
  // The error code is read from the log, which `npm run --silent` would switch off.
  const args = [
    'view',
    `${name}@${version}`,
    'version',
    '--prefer-online',
    ...options,
    '--loglevel=error',
  ]
  const { status, stdout, stderr, error } = spawnSync('npm', args, { encoding: 'utf8' })
  // For a missing version of a known package, older npm releases print nothing and succeed.
  if (status === 0) return stdout.trim() !== ''
  if (/\bE404\b/.test(stderr)) return false
  return fail(`could not look up ${name}@${version}:\n${error?.message ?? stderr}`)
}

/**
 * @param {string} name
 * @param {string[]} options
 */
function publish(name, options) {
  const tarball = path.join(DIST, tarballName(name))
  const tag = version.includes('-') ? 'next' : 'latest'
  const args = [
    'publish',
    tarball,
    '--access',
    'public',
    '--tag',
    tag,
    '--loglevel=warn',
    ...options,
  ]
  // npm may prompt for a one-time password.
  const { status } = spawnSync('npm', args, { stdio: 'inherit' })
  if (status !== 0) fail(`could not publish ${name}@${version}; run this again to resume`)
}

main(process.argv.slice(2))
