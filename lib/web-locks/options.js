// @ts-check
'use strict'

// Validates the arguments of `request`.

const { isSet } = require('node:util').types
const { OPTION_NAMES } = require('../config/acquire-options.js')
const option = require('../config/options.js')
const { warn, warnIgnored } = require('../diagnostics/warnings.js')
const { describeLock, domException } = require('../errors.js')
const { describeValue } = require('../format/redact.js')
const { checkAdoption } = require('../operations/adoption.js')
const { limitError, readNames } = require('../operations/limits.js')
const { checkMultiLock } = require('../operations/multi-lock.js')
const { encode } = require('./name.js')

/** @typedef {import('../api/manager.js').Manager} Manager */

/**
 * @typedef {object} Request   the validated arguments of a request, without its callback
 * @property {string | string[]} name
 * @property {string | string[]} resource   the name as written in Redis
 * @property {'exclusive' | 'shared'} mode   a semaphore counts as `shared`
 * @property {number | undefined} permits
 * @property {boolean} ifAvailable
 * @property {string} owner
 * @property {import('../binding/submission-queue.js').AcquireOptions} options
 * @property {boolean} [isReentrant]   whether its callback may request the same locks again
 * @property {Term} [term]   set if `lead` makes the request
 */

/**
 * @typedef {object} Term   one period of leadership
 * @property {() => AbortSignal} [signal]   set when the term begins. Checks for a closed client, and
 *   returns the signal that aborts when the term ends
 */

/** What values become that were most likely not meant as a name. */
const ACCIDENTAL_NAME = /^(?:undefined|null|NaN|\[object [\w ]+\])$/
/** @type {Set<string>} */
const reportedNames = new Set()

/**
 * Converts the first argument of `request`: an array, a `Set` or an iterator to a list, and any other
 * value to a string, as the web does.
 *
 * @param {any} given
 * @returns {string | string[]}
 */
function nameOf(given) {
  if (typeof given === 'string') return given
  if (Array.isArray(given)) return [...given]
  const isIterator = typeof given?.next === 'function' && given[Symbol.iterator] !== undefined
  if (isIterator || isSet(given)) return readNames(given)
  const name = `${given}`
  if (ACCIDENTAL_NAME.test(name) && !reportedNames.has(name)) {
    reportedNames.add(name)
    warn(
      'DIST_LOCK_COERCED_NAME',
      `request() was given a name that is not a string, and takes ${describeLock(name)}`,
      'That lock is unlikely to protect the intended resource. Pass a string or a list of strings.',
    )
  }
  return name
}

/**
 * The standard options are converted and checked as the Web Locks specification requires, and our
 * own as in `acquire`.
 *
 * @param {Manager} manager
 * @param {string | string[]} name
 * @param {any} given   the options
 * @returns {Request}
 */
function parseRequest(manager, name, given) {
  given = optionsObject(given)
  // Read in this order, as the web does.
  const ifAvailable = !!given?.ifAvailable
  const givenMode = given?.mode
  const mode = modeOf(givenMode)
  const signal = option.signal(given?.signal)
  const steal = !!given?.steal
  if (given !== undefined)
    option.assertKnownOptions('request', OPTION_NAMES.request, given, manager)
  const givenPermits = given?.permits
  const owner = ownerOf(manager, given?.owner)

  if (steal && ifAvailable) throw notSupported('`steal` and `ifAvailable` exclude each other')
  if (steal && mode !== 'exclusive') throw notSupported("`steal` requires `mode: 'exclusive'`")
  if (signal && (steal || ifAvailable)) {
    throw notSupported('`signal` cannot be combined with `steal` or `ifAvailable`')
  }
  const isLimited = givenPermits !== undefined
  if (isLimited && (steal || givenMode !== undefined)) {
    throw notSupported(`\`${steal ? 'steal' : 'mode'}\` and \`permits\` exclude each other`)
  }
  const lockMode = steal
    ? option.STEAL
    : option.lockMode(isLimited ? undefined : mode, givenPermits)
  const permits = isLimited ? lockMode : undefined
  let options = manager.options.forRequest(given, ifAvailable, lockMode, signal)
  const resource = resourceOf(manager, name, owner)
  const adopt = given?.adopt
  if (adopt !== undefined) options = checkAdoption(manager, resource, owner, options, adopt)
  if (typeof name !== 'string') {
    if (steal) throw notSupported('`steal` takes one name, not a list')
    options = checkMultiLock(resource, options, given?.inTurn)
  }
  return { name, resource, mode: isLimited ? 'shared' : mode, permits, ifAvailable, owner, options }
}

/**
 * @param {unknown} options
 * @returns {any} `undefined` if there are none
 */
function optionsObject(options) {
  if (options === undefined || options === null) return undefined
  if (typeof options === 'object' || typeof options === 'function') return options
  throw new TypeError(`Expected \`options\` to be an object; got ${typeof options}`)
}

/**
 * @param {Manager} manager
 * @param {unknown} owner
 */
function ownerOf(manager, owner) {
  return owner === undefined ? manager.options.defaultOwner() : option.owner('owner', owner)
}

/** @param {unknown} mode */
function modeOf(mode) {
  if (mode === undefined) return 'exclusive'
  const text = `${mode}`
  if (text === 'exclusive' || text === 'shared') return text
  throw new TypeError(`Expected \`mode\` to be 'exclusive' or 'shared'; got ${describeValue(text)}`)
}

/**
 * The name or names as written in Redis. Throws a `RangeError` if they exceed a limit before or
 * after they are encoded.
 *
 * @param {Manager} manager
 * @param {string | string[]} name
 * @param {string} owner
 */
function resourceOf(manager, name, owner) {
  const tooLarge = limitError(manager, name, owner)
  if (tooLarge) throw tooLarge
  const resource = typeof name === 'string' ? encodeName(name) : name.map(encodeName)
  const tooLargeEncoded = resource !== name && limitError(manager, resource, owner)
  if (tooLargeEncoded) throw tooLargeEncoded
  return resource
}

/** @param {string} name   in a list, an entry of another type is left to `checkMultiLock` */
function encodeName(name) {
  if (typeof name !== 'string') return name
  if (name.startsWith('-')) throw notSupported("a name must not start with '-'")
  return encode(name)
}

/** What replaces a second function, which other lock libraries accept. */
const SECOND_FUNCTION_ADVICE = {
  request: 'Call request(name, [options], callback), and await the promise that it returns.',
  lead: 'Call lead(name, [options], callback). In the callback, lock.signal aborts when the term ends.',
}

/**
 * Returns the callback among the arguments of a method, and warns about those that it ignores.
 *
 * @param {'request' | 'lead'} method
 * @param {ArrayLike<any>} args   name[, options], callback
 */
function callbackOf(method, args) {
  const callback = args.length > 2 ? args[2] : args[1]
  if (typeof callback !== 'function') {
    throw new TypeError(`Expected the callback to be a function; got ${describeValue(callback)}`)
  }
  if (args.length > 2 && typeof args[1] === 'function') {
    const message = `${method}() takes its first function for the options, and never calls it`
    warnIgnored(message, SECOND_FUNCTION_ADVICE[method])
  } else if (args.length > 3 && args[3] !== undefined) {
    warnIgnored(
      `${method}() ignores the arguments after its callback`,
      SECOND_FUNCTION_ADVICE[method],
    )
  }
  return callback
}

/** @param {string} message */
function notSupported(message) {
  return domException(message, 'NotSupportedError')
}

module.exports = {
  callbackOf,
  nameOf,
  notSupported,
  optionsObject,
  ownerOf,
  parseRequest,
  resourceOf,
}
