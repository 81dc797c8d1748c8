'use strict'

// Dispatches a command line to its command, and reports errors.

const { LockError } = require('../errors.js')
const { describeName } = require('../format/redact.js')
const { sanitizedJson } = require('../format/sanitize.js')
const { hintFor } = require('./hints.js')
const { readArguments, readLine } = require('./arguments.js')
const { UsageError, explain } = require('./errors.js')
const exitCodes = require('./exit-codes.js')
const { ofCommand, overview } = require('./help.js')
const { stderr, stdout } = require('./output.js')

/**
 * The commands, in the order of the help.
 *
 * @typedef {object} Command
 * @property {string} summary
 * @property {string} help   what it does, with examples and exit codes
 * @property {Record<string, Option>} options
 * @property {boolean} [takesCommand]   whether another program's command line follows `--`
 * @property {boolean} [takesName]   `false` if it takes neither a lock's name nor a pattern
 * @property {(given: { values: any, positionals: string[], command?: string[] }) => Promise<End>} execute
 *
 * @typedef {{ type: 'string' | 'boolean', short?: string, multiple?: boolean }} Option
 *
 * @typedef {number | NodeJS.Signals} End   an exit code, or the signal that ended the command or the wait
 *
 * @type {Record<string, Command>}
 */
const commands = {
  run: require('./commands/run.js'),
  ls: require('./commands/ls.js'),
  show: require('./commands/show.js'),
  watch: require('./commands/watch.js'),
  release: require('./commands/release.js'),
  doctor: require('./commands/doctor.js'),
}

/**
 * Executes a command line.
 *
 * @param {string[]} argv   without node and the script
 * @returns {Promise<End>}
 */
async function main(argv) {
  const line = readLine(argv, commands)
  const [name, topic] = line.words
  const hasFlag = (option) => line.given.some(({ name, value }) => name === option && !value)
  let values
  try {
    // Suppress process warnings: doctor reports the same conditions.
    process.removeAllListeners('warning')
    if (argv.length === 0) {
      stderr.write(overview(commands))
      return exitCodes.USAGE
    }
    if (['version', '--version'].includes(argv[0])) {
      return print(`${require('../../package.json').version}\n`)
    }
    if (name === 'help' || (name === undefined && hasFlag('help'))) {
      return print(
        [undefined, 'help'].includes(topic) ? overview(commands) : ofCommand(find(topic)),
      )
    }
    const command = find(name)
    const given = readArguments(line, command)
    values = given.values
    // If `--` was forgotten, `-h` belongs to the child command. Printing help and exiting with 0
    // would look as if that command had succeeded.
    const isOwnFlag = !command.takesCommand || given.positionals.length <= 1
    if (values.help && isOwnFlag) return print(ofCommand(command))
    return await command.execute(given)
  } catch (error) {
    return fail(error, hasFlag('json'), name, values)
  }
}

function find(name) {
  if (Object.hasOwn(commands, name ?? '')) return commands[name]
  const names = Object.keys(commands).join(', ')
  if (name === undefined) throw new UsageError(`Expected a command: ${names}`)
  if (name.includes('://')) throw new UsageError('Expected a command; pass a URL with --url')
  const which = describeName(name).startsWith('`') ? ` "${name}"` : ''
  throw new UsageError(`unknown command${which}; expected one of ${names}`)
}

function print(text) {
  stdout.write(text)
  return exitCodes.OK
}

function fail(error, isJson, name, values) {
  const { code, text } = explain(error)
  const message = isJson
    ? sanitizedJson({ event: 'error', code: error.code, message: text })
    : ['dist-lock: ' + text, errorHint(error, name, values)].filter(Boolean).join('\n')
  stderr.write(`${message}\n`)
  return code
}

function errorHint(error, name, values) {
  if (error instanceof LockError) return hintFor(error, values)
  if (!(error instanceof UsageError)) return
  return `For usage, run: dist-lock help${Object.hasOwn(commands, name ?? '') ? ` ${name}` : ''}`
}

module.exports = { commands, main }
