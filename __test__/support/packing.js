'use strict'

const { execFileSync } = require('node:child_process')
const fs = require('node:fs')
const path = require('node:path')
const { platformName } = require('../../lib/binding/platform.js')
const manifest = require('../../package.json')
const { packMain, packAddon, addonName, tarballName } = require('../../scripts/tarballs.js')
require('./environment.js')

/**
 * Packs the main package and the addon package for this platform. During a release, `TARBALLS`
 * names the folder of the real tarballs, which are tested instead.
 *
 * @param {string} directory
 * @returns {{ main: string, addon: string }} their tarballs
 */
function packAll(directory) {
  const { TARBALLS: releaseFolder } = process.env
  if (!releaseFolder) {
    // A fixture with the addon under test, which may be a debug build.
    const addon = path.join(__dirname, '../..', `dist-lock.${platformName()}.node`)
    return {
      main: packMain(directory, { isForRegistry: true }),
      addon: packAddon(directory, platformName(), addon),
    }
  }
  const find = (name) => path.resolve(releaseFolder, tarballName(name))
  return { main: find(manifest.name), addon: find(addonName(platformName())) }
}

/** @returns {string[]} the files in a tarball */
function filesIn(tarball) {
  const list = execFileSync('tar', ['tzf', path.basename(tarball)], {
    cwd: path.dirname(tarball),
    encoding: 'utf8',
  })
  return list
    .trim()
    .split(/\r?\n/)
    .map((name) => name.replace('package/', ''))
    .sort()
}

/**
 * Creates a project and installs the tarballs offline. The main package is installed as
 * `dist-lock`, whatever its name.
 */
function install(directory, main, ...addons) {
  const tarballs = [`dist-lock@file:${main}`, ...addons]
  fs.mkdirSync(directory)
  fs.writeFileSync(path.join(directory, 'package.json'), JSON.stringify({ private: true }))
  npm(directory, 'install', '--offline', '--ignore-scripts', '--no-audit', ...tarballs)
}

/** @returns {string} what npm prints */
function npm(directory, ...command) {
  // The home directory may not be writable.
  const args = [...command, '--cache', path.join(path.dirname(directory), 'npm-cache')]
  const program = process.env.npm_execpath ?? ''
  const options = { cwd: directory, encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'] }
  if (program.endsWith('npm-cli.js')) {
    return execFileSync(process.execPath, [program, ...args], options)
  }
  return execFileSync('npm', args, { ...options, shell: process.platform === 'win32' })
}

module.exports = { packAll, filesIn, install, npm }
