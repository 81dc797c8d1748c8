'use strict'

const fs = require('node:fs')
const path = require('node:path')

const ROOT = path.join(__dirname, '../..')

/**
 * A version of this package, built and ready to be loaded.
 *
 * @typedef {object} Version
 * @property {string} name shown in test titles
 * @property {string} folder
 * @property {string} [commit] set for releases only
 */

/** @type {Version} */
const TODAY = { name: 'today', folder: ROOT }

/** The releases whose processes may share a Redis with the current version, oldest first. All are checked out. */
const ALL_RELEASES = fs
  .readFileSync(path.join(__dirname, 'commits.txt'), 'utf8')
  .split(/\s+/)
  .filter(Boolean)
  .map((commit) => ({
    name: commit.slice(0, 7),
    folder: path.join(ROOT, 'target/released', commit),
    commit,
  }))

/** The releases that are built and run. `run.js` sets the variable for `--all`. */
const RELEASES =
  process.env.TEST_RELEASES === 'all' ? ALL_RELEASES : [ALL_RELEASES[0], ALL_RELEASES.at(-1)]

/** Each release paired with the current version, in both orders. */
const PAIRS = RELEASES.flatMap((release) => [
  [release, TODAY],
  [TODAY, release],
])

module.exports = { ROOT, TODAY, ALL_RELEASES, RELEASES, PAIRS }
