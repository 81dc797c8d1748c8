'use strict'

const { spawnSync } = require('node:child_process')
const { constants, writeFileSync } = require('node:fs')

/** npm shows nothing of what it runs for a dependency, but leaves it the terminal. */
const isHidden = process.env.npm_lifecycle_event === 'prepare' && !process.stdout.isTTY

function log(line) {
  if (!isHidden || !toTerminal(line)) console.log(`dist-lock: ${line}`)
}

/** @returns {boolean} whether there is one */
function toTerminal(line) {
  try {
    // Over the line on which npm draws its spinner. The default flag would create a file on Windows.
    writeFileSync('/dev/tty', `\r\u001B[Kdist-lock: ${line}\n`, { flag: constants.O_WRONLY })
    return true
  } catch {
    return false
  }
}

/**
 * Ends the script, because no later step could work.
 *
 * @returns {never}
 */
function fail(line) {
  console.error(`dist-lock: ${line}`)
  process.exit(1)
}

/**
 * Runs a program without showing its output, unless it fails.
 *
 * @returns {boolean} whether it succeeded
 */
function runQuietly(command, args, options = {}) {
  const { status, error, output } = spawnSync(command, args, {
    stdio: ['ignore', 'pipe', 'pipe'],
    maxBuffer: Infinity,
    ...options,
  })
  if (status === 0) return true

  process.stderr.write(error ? `${error.message}\n` : Buffer.concat(output.slice(1)))
  return false
}

/** Runs npm: the one that started this script, if there is one. */
function npm(...args) {
  const program = process.env.npm_execpath ?? ''
  if (program.endsWith('npm-cli.js')) return runQuietly(process.execPath, [program, ...args])
  // On Windows npm is a batch file, which only a shell can run.
  return runQuietly('npm', args, { shell: process.platform === 'win32' })
}

module.exports = { log, fail, runQuietly, npm }
