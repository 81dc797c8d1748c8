'use strict'

const { createHash } = require('node:crypto')
const fs = require('node:fs')
const path = require('node:path')
const { platformName } = require('../lib/binding/platform.js')
const { napi } = require('../package.json')
const { portableBuild } = require('./cross.js')
const { log } = require('./progress.js')
const { findRust, buildLibrary } = require('./rust.js')

const ROOT = path.join(__dirname, '..')
const SOURCES = ['.cargo', 'Cargo.lock', 'Cargo.toml', 'build.rs', 'src']

/**
 * Builds the addon `dist-lock.<platform>.node`, unless it was built from these sources. Their contents decide: in a clone,
 * a copy or a restored cache, the times of files say nothing.
 *
 * @param {'debug' | 'release' | 'portable'} way   `portable` is a release for older systems, too
 * @param {object} [options]
 * @param {string} [options.platform]   for others than this one, the way is `portable`
 * @param {boolean} [options.reuseAny]   keep an up-to-date addon however it was built, even a debug one
 * @returns {Promise<string>} its path
 */
async function buildAddon(way, { platform = platformName(), reuseAny = false } = {}) {
  const addon = path.join(ROOT, `${napi.binaryName}.${platform}.node`)
  const sources = hash(SOURCES.flatMap((name) => filesIn(name)))
  const built = readRecord(addon)
  const isGood = built.way === way || built.way === 'portable' || reuseAny
  if (isGood && built.sources === sources && built.addon === hash([addon])) return addon

  findRust()
  const command = way === 'portable' ? portableBuild(platform) : ['cargo', 'rustc']
  if (way !== 'debug') command.push('--release')
  log(
    `compiling the native addon${way === 'debug' ? '' : ' (the first build takes a few minutes)'}…`,
  )
  const started = Date.now()
  // Cargo goes by the times.
  fs.utimesSync(path.join(ROOT, 'src/lib.rs'), new Date(), new Date())
  // Cargo.toml explains why nothing is stripped for macOS.
  const isStripped = way !== 'debug' && !platform.startsWith('darwin')
  const library = await buildLibrary(command, isStripped ? ['-C', 'strip=symbols'] : [])

  // A rename, so that nobody loads half of it, and a process that has loaded the old one keeps that.
  fs.copyFileSync(library, `${addon}.new`)
  fs.renameSync(`${addon}.new`, addon)
  fs.writeFileSync(recordOf(addon), JSON.stringify({ way, sources, addon: hash([addon]) }))
  log(`compiled the native addon in ${Math.round((Date.now() - started) / 1000)} s`)
  return addon
}

/** The hash of the names and the contents of files. */
function hash(files) {
  const all = createHash('sha256')
  for (const file of files) {
    if (fs.existsSync(file))
      all.update(`${path.relative(ROOT, file)}\0`).update(fs.readFileSync(file))
  }
  return all.digest('hex')
}

/** Omits a folder's hidden entries, such as `.DS_Store` or an editor's lock file. */
function filesIn(name) {
  const file = path.join(ROOT, name)
  if (!fs.statSync(file).isDirectory()) return [file]
  return fs
    .readdirSync(file)
    .filter((inside) => !inside.startsWith('.'))
    .sort()
    .flatMap((inside) => filesIn(path.join(name, inside)))
}

/** What an addon was built from is noted beside it. */
function recordOf(addon) {
  return `${addon}.built`
}

function readRecord(addon) {
  try {
    return JSON.parse(fs.readFileSync(recordOf(addon), 'utf8'))
  } catch {
    return {}
  }
}

module.exports = { buildAddon }
