'use strict'

// `npm run publish:tarballs [-- OPTION…]`: publishes the tarballs in dist/, as made by `npm run package -- --for-registry`
// on each platform. Options such as `--registry` or `--provenance` are passed on to npm.
//
// Versions that the registry already has are skipped, so an interrupted run can be repeated. The main package is uploaded
// only when the registry offers every addon: an earlier installation would succeed without its addon, and its lock file would
// keep the gap.

const { execFileSync, spawnSync } = require('node:child_process')
const fs = require('node:fs')
const path = require('node:path')
const { setTimeout: sleep } = require('node:timers/promises')
const { PREBUILT } = require('../lib/binding/platform.js')
const { name: MAIN, version } = require('../package.json')
const { log, fail } = require('./progress.js')
const { addonName, tarballName } = require('./tarballs.js')

const DIST = path.join(__dirname, '..', 'dist')

/** Milliseconds between lookups of the addons that the registry does not offer yet. */
const POLL_INTERVAL = 15_000
/** The timeout of the Publish job in ci.yml must exceed this. */
const MAX_WAIT_MINUTES = 120

/** @param {string[]} options   for npm */
async function main(options) {
  const addons = PREBUILT.map(addonName)
  const names = [...addons, MAIN]
  const missing = names.map(tarballName).filter((file) => !fs.existsSync(path.join(DIST, file)))
  if (missing.length > 0) fail(`nothing was published, because dist/ lacks ${missing.join(', ')}`)
  if (!packedManifest(MAIN).optionalDependencies) {
    fail(`${tarballName(MAIN)} would not install its addon: npm run package -- --for-registry`)
  }

  for (const name of names) {
    if (isPublished(name, options)) {
      log(`skipping ${name}@${version}: already in the registry`)
      continue
    }
    if (name === MAIN && !isDryRun(options)) await waitUntilPublished(addons, options)
    publish(name, options)
  }
}

/**
 * npm offers an upload only after a scan. That takes minutes, or longer if it holds the upload for review. The
 * tarball can follow the version's metadata by some more minutes.
 *
 * @param {string[]} names
 * @param {string[]} options
 */
async function waitUntilPublished(names, options) {
  const isPending = (/** @type {string} */ name) => {
    try {
      return !isPublished(name, options) || !isDownloadable(name, options)
    } catch (error) {
      // Keep waiting, because a rerun would fail until the scan has ended.
      log(/** @type {Error} */ (error).message)
      return true
    }
  }
  const deadline = performance.now() + MAX_WAIT_MINUTES * 60_000
  let pending = names.filter(isPending)
  while (pending.length > 0) {
    const addons = `${version} of ${pending.join(', ')}`
    if (performance.now() >= deadline) {
      fail(
        `${MAIN} was not published: after ${MAX_WAIT_MINUTES} minutes, the registry still lacks ${addons}. ` +
          'Run this again when `npm view` shows them, and `npm pack` can download them.',
      )
    }
    log(`waiting for the registry to offer ${addons}…`)
    await sleep(POLL_INTERVAL)
    pending = pending.filter(isPending)
  }
}

/**
 * Queries npm, because the setting can also come from the environment or an .npmrc.
 *
 * @param {string[]} options
 */
function isDryRun(options) {
  const args = ['config', 'get', 'dry-run', ...options]
  return execFileSync('npm', args, { encoding: 'utf8' }).trim() === 'true'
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
 * Throws if the registry cannot be queried.
 *
 * @param {string} name
 * @param {string[]} options
 * @returns {boolean} whether the registry offers this version of the package
 */
function isPublished(name, options) {
  // For a missing version of a known package, older npm releases print nothing and succeed.
  return Boolean(query(name, ['view', 'version'], options)?.trim())
}

/**
 * Throws if the registry cannot be queried.
 *
 * @param {string} name   of a package whose version the registry shows
 * @param {string[]} options
 */
function isDownloadable(name, options) {
  // A maintainer's `min-release-age` would hide the new version.
  return query(name, ['pack', '--dry-run', '--min-release-age=0'], options) !== undefined
}

/**
 * Runs an npm command on this version of a package, without trusting npm's cache.
 *
 * @param {string} name
 * @param {string[]} command   with the arguments that follow the package
 * @param {string[]} options
 * @returns {string | undefined} its output; `undefined` if the registry replies with 404
 */
function query(name, [command, ...args], options) {
  // The error code is read from the log, which `npm run --silent` would switch off.
  const flags = ['--prefer-online', ...options, '--loglevel=error']
  const all = [command, `${name}@${version}`, ...args, ...flags]
  const { status, stdout, stderr, error } = spawnSync('npm', all, { encoding: 'utf8' })
  if (status === 0) return stdout
  if (/\bE404\b/.test(stderr)) return undefined
  throw new Error(`could not look up ${name}@${version}:\n${error?.message ?? stderr}`)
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
  if (status === 0) return
  fail(
    `could not publish ${name}@${version}; run this again to resume. ` +
      'If an earlier run uploaded it, first wait until npm has scanned it and `npm view` shows it.',
  )
}

main(process.argv.slice(2)).catch((error) => fail(error.message))
