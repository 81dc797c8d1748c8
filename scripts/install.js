// @ts-check
'use strict'

// Installs the programs in `programs.js` with apt, Homebrew or micromamba, in that order of preference.

const { spawnSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const {
  candidates,
  executables,
  findProgram,
  isOnPath,
  localPrefix,
  outputOf,
} = require('./programs.js')
const { log, fail, runQuietly } = require('./progress.js')

/** @typedef {import('./programs.js').Program} Program */

/**
 * Takes a suitable program that is present, or else installs one. Ends the script with the command for
 * this system if that fails, unless the program `isOptional`.
 *
 * @param {Program} program
 * @param {{ isOptional?: boolean }} [options]
 */
function installProgram(program, { isOptional = false } = {}) {
  const { title, variable = '' } = program
  const file = findProgram(program)
  const named = process.env[variable]
  if (named && !(file && program.isSuitable(file))) {
    fail(`expected ${variable} to name ${title}; got '${named}'`)
  }
  if (file) return

  const installers =
    process.platform === 'win32' ? [] : [withLink, withApt, withBrew, withMicromamba]
  const isInstalled = installers.some((install) => install(program) && findProgram(program))
  if (isInstalled || isOptional) return
  const [unsuitable] = candidates(program)
  const problem = unsuitable ? `${unsuitable} does not qualify` : 'none was found'
  fail(`${title} is required, but ${problem}: ${advice(program)}`)
}

/**
 * Links the program's alias into its local prefix, under the program's own name.
 *
 * @param {Program} program
 */
function withLink(program) {
  const [executable] = program.alias ? executables(program.alias) : []
  if (!executable) return false
  const link = path.join(localPrefix(program), 'bin', program.names[0])
  fs.mkdirSync(path.dirname(link), { recursive: true })
  fs.rmSync(link, { force: true })
  fs.symlinkSync(executable, link)
  return true
}

/** An upgrade, or Ubuntu's needrestart, would restart the user's services. */
const APT_SETTINGS = ['DEBIAN_FRONTEND=noninteractive', 'NEEDRESTART_SUSPEND=1']
const APT_INSTALL = ['install', '-y', '--no-install-recommends', '--no-upgrade']

/** @param {Program} program */
function withApt(program) {
  const admin = isOnPath('apt-get') && administrator()
  if (!admin) return false

  const [command, ...prefix] = [...admin, 'env', ...APT_SETTINGS, 'apt-get']
  // If the update fails, the old package lists may still be good enough.
  runQuietly(command, [...prefix, 'update'])
  if (isTooOldInApt(program)) return false
  const { apt } = program.packages
  log(`installing ${apt} with apt-get…`)
  return (
    runQuietly(command, [...prefix, ...APT_INSTALL, apt]) && (!program.alias || withLink(program))
  )
}

/** The prefix of a command that needs root; undefined if we cannot become root without a password. */
function administrator() {
  if (process.getuid?.() === 0) return []
  if (isOnPath('sudo') && spawnSync('sudo', ['-n', 'true']).status === 0) return ['sudo', '-n']
}

/** @param {Program} program */
function isTooOldInApt({ packages, minVersion }) {
  const about = outputOf('apt-cache', ['show', '--no-all-versions', packages.apt])
  // A version may start with an epoch, as in 5:6.0.16.
  return Number(/^Version: (?:\d+:)?(\d+)/m.exec(about)?.[1]) < minVersion
}

/** @param {Program} program */
function withBrew({ packages: { brew } }) {
  if (!isOnPath('brew')) return false
  log(`installing ${brew} with Homebrew…`)
  return runQuietly('brew', ['install', brew])
}

/** @param {Program} program */
function withMicromamba(program) {
  const { conda } = program.packages
  if (!conda || !findMicromamba()) return false
  const prefix = localPrefix(program)
  // micromamba refuses the remains of an interrupted installation.
  fs.rmSync(prefix, { recursive: true, force: true })
  return createCondaPrefix(prefix, [`${conda}>=${program.minVersion}`])
}

/** Its installer puts it into ~/.local/bin, and defines a shell function instead of changing the PATH. */
function findMicromamba() {
  return executables(process.env.MAMBA_EXE || 'micromamba', [
    path.join(os.homedir(), '.local/bin'),
  ])[0]
}

const GET_MICROMAMBA = 'install micromamba with: "${SHELL}" <(curl -L micro.mamba.pm/install.sh)'

/**
 * Installs conda-forge packages into a folder. Ends the script if micromamba is missing.
 *
 * @param {string} prefix
 * @param {string[]} packages   with their versions, such as `redis-server=8`
 * @returns {boolean} whether it succeeded
 */
function createCondaPrefix(prefix, packages) {
  const list = packages.join(', ')
  const micromamba = findMicromamba() ?? fail(`cannot install ${list}; ${GET_MICROMAMBA}`)
  log(`installing ${list} with micromamba…`)
  const channel = ['--override-channels', '--channel', 'conda-forge']
  return runQuietly(micromamba, ['create', '--yes', '--prefix', prefix, ...channel, ...packages])
}

/**
 * How to install a program on this system.
 *
 * @param {Program} program
 */
function advice(program) {
  const command = installCommand(program)
  const ways = [
    command && `run "${command}"`,
    program.variable && `set ${program.variable} to its path`,
    program.packages.conda && `${GET_MICROMAMBA}, and try again`,
  ]
  return ways.filter(Boolean).join(', or ') || 'put it on the PATH'
}

/**
 * The command of this system's package manager, unless its package is unsuitable.
 *
 * @param {Program} program
 */
function installCommand(program) {
  const { apt, brew } = program.packages
  if (process.platform === 'darwin') return `brew install ${brew}`
  const sudo = process.getuid?.() === 0 ? '' : 'sudo '
  if (isOnPath('apt-get'))
    return isTooOldInApt(program) ? undefined : `${sudo}apt-get install ${apt}`
  // An unsuitable program is probably the system's package.
  if (candidates(program).length > 0) return undefined
  const name = program.names[0].replace('-server', '')
  if (isOnPath('dnf')) return `${sudo}dnf install ${name}`
  if (isOnPath('apk')) return `${sudo}apk add ${name}`
  return undefined
}

module.exports = { createCondaPrefix, installProgram }
