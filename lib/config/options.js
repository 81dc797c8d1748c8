'use strict'

// Defaults and validation of manager and per-call options.

const { describeValue, describeName } = require('../format/redact.js')
const { propertyNames } = require('./objects.js')
const { warnIgnored } = require('../diagnostics/warnings.js')

/** A manager's options and their defaults. */
const DEFAULTS = {
  ttl: 30000,
  retryDelay: 50,
  maxRetries: -1,
  keyPrefix: 'lock:',
  connectTimeout: 10000,
  commandTimeout: 5000,
  nodeTimeout: 500,
  failoverSettleTime: 0,
  minReplicas: 0,
  replicaTimeout: 1000,
  autoExtend: false,
  maxHold: Infinity,
  maxStall: Infinity,
  reentrant: false,
  mixedPermits: false,
  defaults: undefined,
}

/** The options of a call that a manager takes in `defaults`. */
const CALL_DEFAULTS = ['owner', 'timeout']

/** Version 2's options, which it wrote into the caller's object. */
const WRITTEN_BACK = ['ttl', 'retryDelay', 'maxRetries', 'keyPrefix']

/** The longest delay of a timer in Node, which turns anything longer into 1 ms. */
const MAX_TIMER_DELAY = 2 ** 31 - 1

/** @param {any} options   the caller's object, in which missing values are filled in, as in version 2 */
function withDefaults(options) {
  options ||= {}
  if (typeof options !== 'object' && typeof options !== 'function') {
    throw new TypeError(`Expected \`options\` to be an object; got ${describeValue(options)}`)
  }
  // A client's `ttl` command would be mistaken for the option.
  if ('sendCommand' in options || 'send_command' in options) {
    throw new TypeError(
      'Expected `options` to be an object of options; got a client: pass several servers as a list, [a, b, c]',
    )
  }
  // A non-extensible object is left unchanged, and the defaults still apply. Writing to an object
  // from the `config` package would throw.
  for (const name of Object.isExtensible(options) ? WRITTEN_BACK : []) {
    if (options[name] === undefined) Reflect.set(options, name, DEFAULTS[name])
  }
  for (const name of propertyNames(options))
    if (!Object.hasOwn(DEFAULTS, name)) warnUnknownOption(name)
  return options
}

/** Warns instead of throwing, because version 2 accepted any option. */
function warnUnknownOption(name) {
  const advice = CALL_DEFAULTS.includes(name)
    ? `To set it for every call, pass { defaults: { ${name} } }.`
    : `The manager options are ${Object.keys(DEFAULTS).join(', ')}. Others may be options of acquire.`
  warnIgnored(`unknown manager option ${describeName(name)} is ignored`, advice)
}

/**
 * Rejects unknown options, for calls that version 2 did not have. The manager's options object is
 * accepted too, including the defaults that `distLock` wrote into it.
 */
function assertKnownOptions(call, names, options, manager) {
  for (const name of propertyNames(options)) {
    if (names.includes(name) || manager?.hasWritten(name, options[name])) continue
    const known = names.join(', ')
    throw new TypeError(
      `Expected the options of ${call} to be among ${known}; got ${describeName(name)}`,
    )
  }
}

/** The current value of an option: the object may change between two calls. */
function current(options, name) {
  const value = options[name]
  return value === undefined ? DEFAULTS[name] : value
}

/** The value for one call: its own, the manager's, or the default. */
function callOption(own, manager, fallback) {
  if (own !== undefined) return own
  return manager === undefined ? fallback : manager
}

/** Converts a string, such as an environment variable, to its number. Other values are unchanged. */
function parseNumeric(value) {
  if (typeof value !== 'string' || value.trim() === '') return value
  const number = Number(value)
  return Number.isNaN(number) ? value : number
}

/** A shorter lease would expire on arrival, because of the clock drift allowance. */
const MIN_TTL = 3

/** A whole number of milliseconds. */
function ttl(value) {
  const number = parseNumeric(value)
  if (typeof number !== 'number' || Number.isNaN(number)) {
    throw new TypeError(
      `Expected \`ttl\` to be a number of milliseconds; got ${describeValue(value)}`,
    )
  }
  if (!Number.isSafeInteger(number) || number < MIN_TTL) {
    const limits = `from ${MIN_TTL} to ${Number.MAX_SAFE_INTEGER}`
    const advice = number === Infinity ? '; `autoExtend` renews a lock until it is released' : ''
    throw new RangeError(
      `Expected \`ttl\` to be an integer ${limits}; got ${describeValue(value)}${advice}`,
    )
  }
  return number
}

/** Like `setTimeout`: anything that is not a number, below 1 or too large is 1 ms. */
function retryDelay(value) {
  const number = toNumber(value)
  return number >= 1 && number <= MAX_TIMER_DELAY ? Math.trunc(number) : 1
}

/**
 * As in version 2: only the number −1 and Infinity mean no limit, and invalid values mean one try.
 */
function maxRetries(value) {
  if (value === -1) return Infinity
  const number = toNumber(value)
  if (number === Infinity) return Infinity
  return number >= 1 ? Math.min(Math.trunc(number), 2 ** 32 - 1) : 0
}

/** Milliseconds, 0 or more; `undefined` and Infinity mean no limit. */
function timeout(name, value) {
  return value === undefined ? Infinity : duration(name, value, 0)
}

function owner(name, value) {
  if (typeof value === 'string') return value
  throw new TypeError(`Expected \`${name}\` to be a string; got ${describeValue(value)}`)
}

/** Lock modes as the core encodes them. A positive number is a semaphore's permit count. */
const [EXCLUSIVE, SHARED] = [-1, 0]
/** A pseudo-mode: revoke the current holders and acquire the lock. */
const STEAL = -2

/** Converts `mode` or `permits` to the core's encoding. */
function lockMode(mode, permits) {
  if (mode !== undefined && mode !== 'exclusive' && mode !== 'shared') {
    throw new TypeError(
      `Expected \`mode\` to be 'exclusive' or 'shared'; got ${describeValue(mode)}`,
    )
  }
  if (permits === undefined) return mode === 'shared' ? SHARED : EXCLUSIVE
  const count = parseNumeric(permits)
  if (!Number.isInteger(count)) {
    throw new TypeError(`Expected \`permits\` to be an integer; got ${describeValue(permits)}`)
  }
  if (count < 1 || count >= 2 ** 32) {
    throw new RangeError(
      `Expected \`permits\` to be from 1 to 4294967295; got ${describeValue(permits)}`,
    )
  }
  if (mode !== undefined) throw new TypeError('Expected `permits` or `mode`, not both')
  return count
}

function boolean(name, value) {
  if (typeof value === 'boolean') return value
  throw new TypeError(`Expected \`${name}\` to be a boolean; got ${describeValue(value)}`)
}

/** Milliseconds, 1 or more, or Infinity. */
function maxHold(value) {
  return duration('maxHold', value, 1)
}

/** Milliseconds, 1 or more, or Infinity. */
function maxStall(value) {
  return duration('maxStall', value, 1)
}

/** Milliseconds, from 0 to `maxHold`. A lock must expire, so Infinity is not accepted. */
function minHold(value, maxHold) {
  if (value === undefined) return 0
  const number = duration('minHold', value, 0)
  if (number <= Math.min(maxHold, Number.MAX_SAFE_INTEGER)) return number
  const limit = maxHold === Infinity ? Number.MAX_SAFE_INTEGER : `\`maxHold\` (${maxHold})`
  throw new RangeError(`Expected \`minHold\` to be at most ${limit}; got ${describeValue(value)}`)
}

/** The time that `close` waits for callbacks, in milliseconds; `undefined` if it does not drain. */
function drain(value) {
  if (value === undefined || value === false) return undefined
  if (value === true) return Infinity
  if (typeof parseNumeric(value) === 'number') return duration('drain', value, 0)
  throw new TypeError(
    `Expected \`drain\` to be a number of milliseconds or a boolean; got ${describeValue(value)}`,
  )
}

/** The connection options and their minimums. Managers share a connection only if all are equal. */
const CONNECTION_MINIMUMS = {
  connectTimeout: 1,
  commandTimeout: 1,
  nodeTimeout: 1,
  failoverSettleTime: 0,
  minReplicas: 0,
  replicaTimeout: 1,
}

function connectionOptions(options) {
  const all = {}
  for (const name of Object.keys(CONNECTION_MINIMUMS)) {
    all[name] = name === 'minReplicas' ? minReplicas(options) : connectionOption(options, name)
  }
  return all
}

function minReplicas(options) {
  const value = current(options, 'minReplicas')
  const count = parseNumeric(value)
  if (typeof count !== 'number') {
    throw new TypeError(
      `Expected \`minReplicas\` to be a number of replicas; got ${describeValue(value)}`,
    )
  }
  if (Number.isInteger(count) && count >= 0 && count < 2 ** 31) return count
  throw new RangeError(
    `Expected \`minReplicas\` to be an integer of 0 or more; got ${describeValue(value)}`,
  )
}

/**
 * Whether the connection options still equal `before`. This runs on every call, so the comparisons
 * are unrolled: a computed property lookup is a hundred times slower.
 */
function isSameConnection(options, before) {
  return (
    is(before.connectTimeout, options.connectTimeout, DEFAULTS.connectTimeout) &&
    is(before.commandTimeout, options.commandTimeout, DEFAULTS.commandTimeout) &&
    is(before.nodeTimeout, options.nodeTimeout, DEFAULTS.nodeTimeout) &&
    is(before.failoverSettleTime, options.failoverSettleTime, DEFAULTS.failoverSettleTime) &&
    is(before.minReplicas, options.minReplicas, DEFAULTS.minReplicas) &&
    is(before.replicaTimeout, options.replicaTimeout, DEFAULTS.replicaTimeout)
  )
}

function is(before, value, fallback) {
  return before === (value === undefined ? fallback : parseNumeric(value))
}

function connectionOption(options, name) {
  const value = current(options, name)
  const number = duration(name, value, CONNECTION_MINIMUMS[name])
  if (number <= MAX_TIMER_DELAY) return number
  throw new RangeError(
    `Expected \`${name}\` to be at most ${MAX_TIMER_DELAY}; got ${describeValue(value)}`,
  )
}

function duration(name, value, min) {
  const number = parseNumeric(value)
  if (typeof number !== 'number' || Number.isNaN(number)) {
    throw new TypeError(
      `Expected \`${name}\` to be a number of milliseconds; got ${describeValue(value)}`,
    )
  }
  if (number < min) {
    throw new RangeError(`Expected \`${name}\` to be ${min} or more; got ${describeValue(value)}`)
  }
  return number
}

/** Accepts any object with the interface of an `AbortSignal`. */
function signal(value) {
  if (value === undefined) return undefined
  const isSignal =
    typeof value === 'object' &&
    typeof value?.aborted === 'boolean' &&
    typeof value.addEventListener === 'function' &&
    typeof value.removeEventListener === 'function'
  if (isSignal) return value
  throw new TypeError(`Expected \`signal\` to be an AbortSignal; got ${describeValue(value)}`)
}

function toNumber(value) {
  // Some values (symbols, objects whose conversion fails) throw here; they count as not a number.
  try {
    return Number(value)
  } catch {
    return NaN
  }
}

module.exports = {
  CALL_DEFAULTS,
  DEFAULTS,
  EXCLUSIVE,
  MAX_TIMER_DELAY,
  MIN_TTL,
  STEAL,
  boolean,
  current,
  drain,
  isSameConnection,
  maxHold,
  maxRetries,
  maxStall,
  minHold,
  owner,
  assertKnownOptions,
  callOption,
  connectionOptions,
  retryDelay,
  lockMode,
  signal,
  timeout,
  ttl,
  withDefaults,
}
