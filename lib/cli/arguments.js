'use strict'

// Command-line parsing. Errors never echo an argument that might be a password.

const { describeValue, describeName } = require('../format/redact.js')
const { UsageError } = require('./errors.js')

/** The options of every command. */
const COMMON_OPTIONS = { help: { type: 'boolean', short: 'h' }, json: { type: 'boolean' } }

/**
 * Tokenizes a command line like getopt_long(3): words and options in any order, and no options
 * after `--`. This happens before the command is known, so an option must take a value either in
 * all commands that accept it or in none.
 *
 * @typedef {{ written: string, name?: string, value?: string, wordsBefore: number }} Given   an option; `name` is absent if it is unknown
 *
 * @param {string[]} argv
 * @param {Record<string, import('./main.js').Command>} commands
 * @returns {{ words: string[], given: Given[], rest?: string[] }}   the first word is the command
 */
function readLine(argv, commands) {
  const options = Object.assign({}, COMMON_OPTIONS, ...Object.values(commands).map(optionsOf))
  const end = argv.includes('--') ? argv.indexOf('--') : argv.length
  const words = []
  const given = []
  for (let at = 0; at < end; at++) {
    if (!isOption(argv[at])) {
      words.push(argv[at])
      continue
    }
    const option = readOption(argv[at], options)
    const needsValue = options[option.name]?.type === 'string' && option.value === undefined
    if (needsValue && at + 1 < end && !isOption(argv[at + 1])) option.value = argv[++at]
    given.push({ ...option, wordsBefore: words.length })
  }
  return { words, given, rest: end < argv.length ? argv.slice(end + 1) : undefined }
}

const optionsOf = ({ options }) => options

/** A single dash or a negative number is a positional argument: no option starts with a digit. */
function isOption(word) {
  return /^-[^\d]/.test(word)
}

/** Reads `--name`, `--name=value` or `-n`. */
function readOption(word, options) {
  const [written] = word.split('=', 1)
  const value = word.length > written.length ? word.slice(written.length + 1) : undefined
  const isMatch = (name) => written === `--${name}` || written.slice(1) === options[name].short
  return { written, name: Object.keys(options).find(isMatch), value }
}

/**
 * Validates a tokenized command line against the options of its command. If an option is repeated,
 * the last value wins, unless it is declared `multiple`.
 *
 * @param {ReturnType<typeof readLine>} line
 * @param {import('./main.js').Command} command
 * @returns {{ values: Record<string, any>, positionals: string[], command?: string[] }}
 */
function readArguments({ words: [command, ...positionals], given, rest }, definition) {
  const options = { ...COMMON_OPTIONS, ...definition.options }
  const { takesCommand, takesName = true } = definition
  const words = takesCommand
    ? split(positionals, rest)
    : { positionals: [...positionals, ...(rest ?? [])] }
  const values = {}
  for (const { written, name, value, wordsBefore } of given) {
    const isKnown = Object.hasOwn(options, name ?? '')
    // After `run NAME COMMAND`, such an option belongs to that command, and so does a later `--`.
    const followsCommand = takesCommand && wordsBefore > 2
    if (followsCommand && (!isKnown || rest === undefined)) throw missingDashes(command)
    if (!isKnown) throw unknownOption(written, command, takesName && words.positionals.length === 0)
    const { type, multiple } = options[name]
    if (type === 'boolean' && value !== undefined) {
      throw new UsageError(`${written} takes no value`)
    }
    if (type === 'string' && value === undefined) throw missingValue(written)
    if (multiple) (values[name] ??= []).push(value)
    else values[name] = value ?? true
  }
  if (takesCommand && positionals.length > 1 && rest === undefined) throw missingDashes(command)
  return { values, ...words }
}

/**
 * Splits `NAME -- COMMAND`, or `-- NAME -- COMMAND`, in which the name may start with a dash. After
 * such a name the second `--` is optional, as in flock(1), because no command starts with a dash.
 * After any other word it is required, because the user may have forgotten the name.
 *
 * @param {string[]} positionals
 * @param {string[]} [rest]   the arguments after the first `--`
 */
function split(positionals, rest) {
  const [name, next] = rest ?? []
  const isNameAfterDashes = next === '--' || /^-(?!-$)/.test(name)
  if (positionals.length > 0 || !isNameAfterDashes) return { positionals, command: rest }
  return { positionals: [name], command: rest.slice(next === '--' ? 2 : 1) }
}

function unknownOption(written, command, isNameMissing) {
  // getopt(3) reads -psecret as the option -p, so show only that part.
  const option = describeName(written.startsWith('--') ? written : written.slice(0, 2))
  const rest = command === 'run' ? ' -- COMMAND…' : ''
  const advice = `; put a name that starts with a dash after --: dist-lock ${command} -- -NAME${rest}`
  return new UsageError(`unknown option ${option} for ${command}${isNameMissing ? advice : ''}`)
}

function missingDashes(command) {
  return new UsageError(`Expected -- before the command: dist-lock ${command} RESOURCE -- COMMAND…`)
}

function missingValue(written) {
  return new UsageError(
    `Expected a value after ${written}; if it starts with a dash, write ${written}=-…`,
  )
}

/**
 * Parses the integer value of an option.
 *
 * @param {string} name   the option name, for the error message
 * @param {string} text
 * @param {number} min
 * @param {number} [max]
 */
function number(name, text, min, max = Number.MAX_SAFE_INTEGER) {
  const value = text.trim() === '' ? NaN : Number(text)
  if (Number.isInteger(value) && value >= min && value <= max) return value
  const range = max < Number.MAX_SAFE_INTEGER ? `from ${min} to ${max}` : `of ${min} or more`
  throw new UsageError(`Expected --${name} to be a number ${range}; got ${describeValue(text)}`)
}

module.exports = { number, readArguments, readLine }
