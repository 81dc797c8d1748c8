'use strict'

const { describeValue, describeName } = require('../format/redact.js')
const { UsageError } = require('./errors.js')

/** The options of every command. */
const COMMON_OPTIONS = { help: { type: 'boolean', short: 'h' }, json: { type: 'boolean' } }

/**
 * Takes a command line apart, as getopt_long(3) does: words and options in any order, then `--`, behind which nothing
 * is an option. So an option has a value in every command that knows it, or in none.
 *
 * @typedef {{ written: string, name?: string, value?: string }} Given   an option; without a name, there is none like it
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
    const mayFollow = options[option.name]?.type === 'string' && option.value === undefined
    if (mayFollow && at + 1 < end && !isOption(argv[at + 1])) option.value = argv[++at]
    given.push(option)
  }
  return { words, given, rest: end < argv.length ? argv.slice(end + 1) : undefined }
}

const optionsOf = ({ options }) => options

/** A single dash is a name, and so is a negative number: no option is a digit. */
function isOption(word) {
  return /^-[^\d]/.test(word)
}

/** Reads `--name`, `--name=value` or `-n`. */
function readOption(word, options) {
  const [written] = word.split('=', 1)
  const value = word.length > written.length ? word.slice(written.length + 1) : undefined
  const isMeant = (name) => written === `--${name}` || written.slice(1) === options[name].short
  return { written, name: Object.keys(options).find(isMeant), value }
}

/**
 * What a command line says to its command. Of an option that is given twice, the last one counts, unless it may have
 * many values.
 *
 * @param {ReturnType<typeof readLine>} line
 * @param {import('./main.js').Command} command
 * @returns {{ values: Record<string, any>, positionals: string[], command?: string[] }}
 */
function readArguments({ words: [command, ...positionals], given, rest }, described) {
  const options = { ...COMMON_OPTIONS, ...described.options }
  const values = {}
  for (const { written, name, value } of given) {
    if (!Object.hasOwn(options, name ?? '')) throw unknown(written, command)
    const { type, multiple } = options[name]
    if (type === 'boolean' && value !== undefined) {
      throw new UsageError(`${written} takes no value`)
    }
    if (type === 'string' && value === undefined) throw withoutValue(written)
    if (multiple) (values[name] ??= []).push(value)
    else values[name] = value ?? true
  }
  if (described.takesCommand) return { values, ...split(positionals, rest) }
  return { values, positionals: [...positionals, ...(rest ?? [])] }
}

/**
 * `NAME -- COMMAND`, or `-- NAME -- COMMAND`, where the name may begin with a dash. That one may do without the second
 * `--`, as for flock(1), since no command begins with a dash. With any other, the name may have been forgotten.
 *
 * @param {string[]} positionals
 * @param {string[]} [rest]   what is behind the first `--`
 */
function split(positionals, rest) {
  const [name, next] = rest ?? []
  const isBehind = next === '--' || /^-(?!-$)/.test(name)
  if (positionals.length > 0 || !isBehind) return { positionals, command: rest }
  return { positionals: [name], command: rest.slice(next === '--' ? 2 : 1) }
}

function unknown(written, command) {
  // As getopt(3) reads them, -psecret is the option -p.
  const option = describeName(written.startsWith('--') ? written : written.slice(0, 2))
  const rest = command === 'run' ? ' -- COMMAND…' : ''
  return new UsageError(
    `unknown option ${option} for ${command}; put a name that starts with a dash after --: dist-lock ${command} -- -NAME${rest}`,
  )
}

function withoutValue(written) {
  return new UsageError(
    `Expected a value after ${written}; if it starts with a dash, write ${written}=-…`,
  )
}

/**
 * Reads the whole number that an option takes.
 *
 * @param {string} name   of the option, for the error
 * @param {string} text
 * @param {number} least
 * @param {number} [most]
 */
function number(name, text, least, most = Number.MAX_SAFE_INTEGER) {
  const value = text.trim() === '' ? NaN : Number(text)
  if (Number.isInteger(value) && value >= least && value <= most) return value
  const range = most < Number.MAX_SAFE_INTEGER ? `from ${least} to ${most}` : `of ${least} or more`
  throw new UsageError(`Expected --${name} to be a number ${range}; got ${describeValue(text)}`)
}

module.exports = { number, readArguments, readLine }
