'use strict'

const option = require('../config/options.js')
const { describeValue } = require('../format/redact.js')

const OPTIONS = ['mode', 'ifAvailable', 'steal', 'signal']
const EXTRA_OPTIONS = ['permits', 'owner', 'ttl', 'retryDelay', 'timeout', 'maxHold']

/**
 * Validates the options of a request. The standard options are converted and checked as the Web
 * Locks specification requires, and our own as in `acquire`.
 *
 * @param {import('../api/manager.js').Manager} manager
 * @param {any} options
 */
function requestOptions(manager, options) {
  if (options === undefined || options === null) options = {}
  if (typeof options !== 'object' && typeof options !== 'function') {
    throw new TypeError(`Expected \`options\` to be an object; got ${typeof options}`)
  }
  // Read in this order, as the web does.
  const ifAvailable = !!options.ifAvailable
  const givenMode = options.mode
  const mode = modeOf(givenMode)
  const signal = option.signal(options.signal)
  const steal = !!options.steal
  option.assertKnownOptions('request', [...OPTIONS, ...EXTRA_OPTIONS], options, manager)
  const { permits, owner = '', ttl, retryDelay, timeout, maxHold } = options
  if (typeof owner !== 'string') {
    throw new TypeError(`Expected \`owner\` to be a string; got ${describeValue(owner)}`)
  }

  if (steal && ifAvailable) throw notSupported('`steal` and `ifAvailable` exclude each other')
  if (steal && mode !== 'exclusive') throw notSupported("`steal` requires `mode: 'exclusive'`")
  if (signal && (steal || ifAvailable)) {
    throw notSupported('`signal` cannot be combined with `steal` or `ifAvailable`')
  }
  const isLimited = permits !== undefined
  if (isLimited && (steal || givenMode !== undefined)) {
    throw notSupported(`\`${steal ? 'steal' : 'mode'}\` and \`permits\` exclude each other`)
  }
  const maxRetries = ifAvailable ? 0 : -1
  const ours = { ttl, retryDelay, maxRetries, timeout, autoExtend: true, maxHold, signal }
  const resolved = manager.requestOf({ ...ours, permits, mode: isLimited ? undefined : mode })
  const request = steal ? { ...resolved, lockMode: option.STEAL } : resolved
  // A semaphore is reported as a shared lock with a limited number of holders.
  return { mode: isLimited ? 'shared' : mode, permits, ifAvailable, owner, request }
}

function modeOf(mode) {
  if (mode === undefined) return 'exclusive'
  const text = `${mode}`
  if (text === 'exclusive' || text === 'shared') return text
  throw new TypeError(`Expected \`mode\` to be 'exclusive' or 'shared'; got ${describeValue(text)}`)
}

function notSupported(message) {
  return new DOMException(message, 'NotSupportedError')
}

module.exports = { notSupported, requestOptions }
