'use strict'

// `npm run package [PLATFORM…]`: packs the main package and the addons for these platforms, by default for this one, into
// dist/. With `-- --for-registry`, the tarballs are the ones to publish.

const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { PREBUILT, platformName } = require('../lib/binding/platform.js')
const manifest = require('../package.json')
const { buildAddon } = require('./addon.js')
const { LICENSES } = require('./licenses.js')
const { log, fail, npm } = require('./progress.js')

const ROOT = path.join(__dirname, '..')

/**
 * Packs the main package: everything but the addon.
 *
 * @param {string} directory   where to put the tarball
 * @param {object} [options]
 * @param {boolean} [options.isForRegistry]   make the addon packages optional dependencies. Otherwise they are optional
 *   peers, which npm does not fetch: a name that is not in the registry yet could be claimed by anybody.
 * @returns {string} the tarball's path
 */
function packMain(directory, { isForRegistry = false } = {}) {
  const { scripts, devDependencies, prettier, files, ...rest } = manifest
  const all = (value) => Object.fromEntries(PREBUILT.map((name) => [addonName(name), value]))
  const links = isForRegistry
    ? { optionalDependencies: all(manifest.version) }
    : { peerDependencies: all(manifest.version), peerDependenciesMeta: all({ optional: true }) }
  const names = ['README.md', 'LICENSE', ...files.filter((name) => name !== '*.node')]
  const staged = stage(names.map((name) => path.join(ROOT, name)))

  // The loader names the addon packages in string literals, so that bundlers can find them.
  const loader = path.join(staged, 'lib/binding/native.js')
  const code = fs.readFileSync(loader, 'utf8')
  fs.writeFileSync(loader, code.replaceAll("require('dist-lock-", `require('${manifest.name}-`))

  return pack(staged, { ...rest, ...links }, directory)
}

/**
 * Packs `npm/<platform>/` together with an addon and the licences.
 *
 * @param {string} directory   where to put the tarball
 * @param {string} platform   such as `linux-x64-gnu`
 * @param {string} addon   the path of the addon
 * @returns {string} the tarball's path
 */
function packAddon(directory, platform, addon) {
  const folder = path.join(ROOT, 'npm', platform)
  const about = addonManifest(platform)
  const staged = stage([
    path.join(folder, 'README.md'),
    path.join(ROOT, 'LICENSE'),
    LICENSES,
    addon,
  ])
  return pack(staged, { ...about, files: [...about.files, path.basename(LICENSES)] }, directory)
}

/** Reads `npm/<platform>/package.json`, and ends the script if it is out of date. */
function addonManifest(platform) {
  const about = require(`../npm/${platform}/package.json`)
  if (about.name !== addonName(platform) || about.version !== manifest.version) {
    fail(`npm/${platform} has another name or version than package.json: npm run manifests`)
  }
  return about
}

/**
 * @param {string} platform
 * @returns {string} the name of the package with the addon for this platform
 */
function addonName(platform) {
  return `${manifest.name}-${platform}`
}

/**
 * @param {string} name   of the main package or an addon package
 * @returns {string} the file name that `npm pack` gives its tarball
 */
function tarballName(name) {
  return `${name.replace(/^@(.+)\//, '$1-')}-${manifest.version}.tgz`
}

/** Copies files and folders into a new temporary folder, and returns its path. */
function stage(files) {
  const staged = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-'))
  for (const file of files) {
    fs.cpSync(file, path.join(staged, path.basename(file)), { recursive: true })
  }
  return staged
}

/** Packs a staged folder with `about` as its package.json, and removes the folder. */
function pack(staged, about, directory) {
  fs.writeFileSync(path.join(staged, 'package.json'), JSON.stringify(about, undefined, 2))
  const packed = npm('pack', staged, '--pack-destination', directory)
  fs.rmSync(staged, { recursive: true })
  return packed ? path.join(directory, tarballName(about.name)) : fail('npm pack failed')
}

async function main(args) {
  const isForRegistry = args.includes('--for-registry')
  const named = args.filter((arg) => arg !== '--for-registry')
  const platforms = named.length > 0 ? named : [platformName()]
  const unknown = platforms.find((platform) => !PREBUILT.includes(platform))
  if (unknown) fail(`there is no addon for ${unknown}, only for ${PREBUILT.join(', ')}`)
  // Fail before the build, which takes minutes.
  platforms.forEach(addonManifest)

  const directory = path.join(ROOT, 'dist')
  fs.mkdirSync(directory, { recursive: true })
  const tarballs = [packMain(directory, { isForRegistry })]
  for (const platform of platforms) {
    // This replaces a debug addon.
    const addon = await buildAddon('portable', { platform })
    tarballs.push(packAddon(directory, platform, addon))
  }
  log(`made ${tarballs.map((file) => path.relative('', file)).join(' and ')}`)
}

if (require.main === module) main(process.argv.slice(2))

module.exports = { packMain, packAddon, addonName, tarballName }
