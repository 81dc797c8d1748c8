'use strict'

// Diagnoses why the command of `dist-lock run` could not be started.

const fs = require('node:fs')
const path = require('node:path')
const { getSystemErrorMap } = require('node:util')
const { sanitize } = require('../format/sanitize.js')
const exitCodes = require('./exit-codes.js')

/** Finds the specific cause of each errno, which may have several. */
const CAUSES = {
  ENOENT: missing,
  EACCES: forbidden,
  ENOEXEC: () =>
    'a script must name its interpreter in its first line, such as #!/bin/sh, and a binary must be built for this system',
  E2BIG: () => 'pass its arguments in a file, or in batches, as xargs does',
}

/**
 * Explains a spawn error.
 *
 * @param {string} file   as on the command line
 * @param {NodeJS.ErrnoException} error
 * @returns {{ exitCode: number, why: string }} the exit code that a shell would use, and the cause
 */
function explainSpawnError(file, { code, errno, message }) {
  const [, description = message] = getSystemErrorMap().get(errno) ?? []
  const [exitCode, what] =
    code === 'ENOENT'
      ? [exitCodes.NOT_FOUND, 'command not found']
      : [exitCodes.CANNOT_RUN, description]
  const isWindows = process.platform === 'win32'
  const cause = isWindows ? 'run batch files, such as npm, with cmd /c' : causeOf(code, file)
  return { exitCode, why: cause ? `${what}: ${cause}` : what }
}

function causeOf(code, file) {
  try {
    return CAUSES[code]?.(file)
  } catch {
    // Node's permission model may forbid inspecting the file.
    return undefined
  }
}

function missing(file) {
  const found = find(file)
  if (found === undefined) {
    const advice = /[\s=]/.test(file)
      ? '; use sh -c to run a whole command line, and env to set variables'
      : ''
    return (file.includes('/') ? 'there is no such file' : 'it is not in the PATH') + advice
  }
  const interpreter = interpreterOf(found)
  if (interpreter === undefined) return 'it was built for a different C library'
  return interpreter.endsWith('\r')
    ? 'the script has Windows line endings; remove the \\r'
    : `its first line (#!) names ${sanitize(interpreter)}, which is missing or cannot run`
}

function forbidden(file) {
  const found = find(file)
  if (found === undefined) {
    return `this user may not search ${file.includes('/') ? 'its directory' : 'a directory in the PATH'}`
  }
  if (fs.existsSync(`${found}/`)) return 'it is a directory'
  try {
    fs.accessSync(found, fs.constants.X_OK)
  } catch {
    return 'this user may not execute it; run chmod +x'
  }
  const interpreter = interpreterOf(found)
  return interpreter === undefined
    ? 'its file system is mounted with noexec'
    : `this user may not execute ${sanitize(interpreter)}, the interpreter in its first line (#!)`
}

/** Resolves the file that the system tried to run. A name without a slash is looked up in PATH. */
function find(file) {
  const { PATH = '/bin:/usr/bin' } = process.env
  const folders = file.includes('/') ? [''] : PATH.split(':')
  return folders.map((folder) => path.join(folder, file)).find((file) => fs.existsSync(file))
}

/** The interpreter in a script's shebang line; `undefined` for a binary. */
function interpreterOf(file) {
  const beginning = Buffer.alloc(256)
  try {
    const descriptor = fs.openSync(file)
    fs.readSync(descriptor, beginning)
    fs.closeSync(descriptor)
  } catch {
    // Programs can be executed without being readable.
  }
  return /^#![ \t]*([^ \t\n\0]+)/.exec(beginning.toString())?.[1]
}

/**
 * Formats a command name for a message. If it is a whole command line in one argument, or an
 * assignment such as `PASSWORD=…`, only its start is shown, because the rest may be a secret.
 *
 * @param {string} file
 */
function formatCommand(file) {
  const [name] = /^(?:[a-z]:)?[^\s=:@]*/i.exec(file)
  return sanitize(name === file ? name : `${name}…`)
}

module.exports = { explainSpawnError, formatCommand }
