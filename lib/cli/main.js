'use strict'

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
 * The commands, as the help lists them.
 *
 * @typedef {object} Command
 * @property {string} summary
 * @property {string} help   what it does, with examples and exit codes
 * @property {Record<string, Option>} options
 * @property {boolean} [takesCommand]   whether another program's command line follows `--`
 * @property {(given: { values: any, positionals: string[], command?: string[] }) => Promise<End>} execute
 *
 * @typedef {{ type: 'string' | 'boolean', short?: string, multiple?: boolean }} Option
 *
 * @typedef {number | NodeJS.Signals} End   an exit code, or the signal that ended what was to be done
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
 * Carries out a command line.
 *
 * @param {string[]} argv   without node and the script
 * @returns {Promise<End>}
 */
async function main(argv) {
  const line = readLine(argv, commands)
  const [name, about] = line.words
  const asksFor = (option) => line.given.some(({ name, value }) => name === option && !value)
  let values
  try {
    // No warnings here: doctor reports what they would say.
    process.removeAllListeners('warning')
    if (argv.length === 0) {
      stderr.write(overview(commands))
      return exitCodes.USAGE
    }
    if (['version', '--version'].includes(argv[0])) {
      return print(`${require('../../package.json').version}\n`)
    }
    if (name === 'help' || (name === undefined && asksFor('help'))) {
      return print(
        [undefined, 'help'].includes(about) ? overview(commands) : ofCommand(find(about)),
      )
    }
    const command = find(name)
    const given = readArguments(line, command)
    values = given.values
    // Where `--` was forgotten, `-h` is meant for the command that was to run, and must not look like its success.
    const isOurs = !command.takesCommand || given.positionals.length <= 1
    if (values.help && isOurs) return print(ofCommand(command))
    return await command.execute(given)
  } catch (error) {
    return fail(error, asksFor('json'), name, values)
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
    : ['dist-lock: ' + text, whatToDo(error, name, values)].filter(Boolean).join('\n')
  stderr.write(`${message}\n`)
  return code
}

function whatToDo(error, name, values) {
  if (error instanceof LockError) return hintFor(error, values)
  if (!(error instanceof UsageError)) return
  return `For usage, run: dist-lock help${Object.hasOwn(commands, name ?? '') ? ` ${name}` : ''}`
}

module.exports = { commands, main }
