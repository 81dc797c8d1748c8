'use strict'

const { types } = require('node:util')
const { describeValue, describeName } = require('../format/redact.js')

/**
 * What a manager can be made from: one row per kind, tried in this order.
 *
 * @typedef {object} Row
 * @property {(input: any) => boolean} is   asked of objects and texts only
 * @property {(input: any) => any} [copy]   what the other functions get instead of the input
 * @property {(input: any) => string | undefined} [refuse]
 *   why this input cannot be used, and what to pass instead
 * @property {(client: any) => any} [remember]
 *   called once per client: remembers what the client itself forgets, for `read` and `closed`
 * @property {(input: any, memory: any) => import('./settings.js').Read} read
 *   the client's current settings; called for every lock, so it only reads properties
 * @property {(input: any) => string} [prefix]
 * @property {(client: any, memory: any) => boolean} [closed]  only for clients:
 *   whether the program closed it. A client that lost its connection and stopped reconnecting is not closed; its memory
 *   has `hasGivenUp` where the client's own state does not show the difference
 * @property {string[]} [closeMethods]  methods that close the client; after it has given up, without an 'end' event
 * @property {string[]} [endsSilentlyBy]  those of them that may omit the event at any time
 * @property {(client: any) => { length: number }} [unsent]   the commands it keeps until it is connected
 * @property {(client: any) => { length: number }} [unanswered]
 * @property {(client: any, memory: any) => boolean} [willNotSend]   whether it still has commands that it will never send
 *
 * @type {Row[]}
 */
const ROWS = [
  require('./clients/url.js'),
  ...require('./clients/unsupported.js'),
  require('./clients/ioredis-cluster.js'),
  require('./clients/redis-cluster.js'),
  require('./clients/ioredis.js'),
  require('./clients/redis-4.js'),
  require('./clients/redis-3.js'),
  // The last, because it takes every object: what is no client has to say itself where the server is.
  require('./clients/object.js'),
]

const EXPECTED =
  'Expected `source` to be a client of redis, @redis/client, ioredis or iovalkey, ' +
  'a URL such as redis://localhost:6379 (memory: in tests), or settings such as { host, port }'

/**
 * Finds out what `input` is. Throws a `TypeError` for anything whose settings cannot be read or reproduced.
 *
 * @param {any} input   a client as `underlying` returns it, or anything else
 * @returns {{ row: Row, subject: any }}   `subject` is what the functions of the row get
 */
function recognise(input) {
  if (!isObject(input) && typeof input !== 'string') throw refused(`got ${describe(input)}`)
  let row, subject, refusal
  try {
    row = ROWS.find((row) => row.is(input))
    subject = row.copy ? row.copy(input) : input
    refusal = (row.copy && clientWithin(subject)) ?? row.refuse?.(subject)
  } catch (cause) {
    const [what, advice] = types.isProxy(input)
      ? ['a Proxy', ': pass its target']
      : ['an object', '']
    throw refused(`got ${what} whose properties cannot be read${advice}`, cause)
  }
  if (refusal) throw refused(refusal)
  return { row, subject }
}

function refused(reason, cause) {
  return new TypeError(`${EXPECTED}; ${reason}`, cause && { cause })
}

/** A wrapper may have the host of its client, but not the rest: the selected database, for example. */
function clientWithin(properties) {
  const isClient = (value) => isObject(value) && ROWS.find((row) => row.is(value)).closed
  const names = Object.keys(properties).filter((name) => isClient(underlying(properties[name])))
  const name = names.find((name) => !name.startsWith('_')) ?? names[0]
  return name && `got an object with a client in it: pass its ${describeName(name)}`
}

/**
 * The client that answers behind a Proxy, or behind what `withTypeMapping()` and others of redis 5 and 6 return, which
 * inherits from it. Anything else is returned as it is.
 */
function underlying(input) {
  if (!isObject(input) && !types.isProxy(input)) return input
  try {
    // A client returns itself from this method, which does nothing here.
    const self = types.isProxy(input) && input.removeListener?.('dist-lock', () => {})
    const client = isObject(self) ? self : input
    return isObject(client._self) ? client._self : client
  } catch {
    return input
  }
}

function isObject(value) {
  return typeof value === 'object' && value !== null
}

function describe(value) {
  if (typeof value === 'function') return 'a function: pass what it returns'
  return value === undefined
    ? 'undefined: is an environment variable missing?'
    : describeValue(value)
}

module.exports = { EXPECTED, recognise, underlying }
