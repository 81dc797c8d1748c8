'use strict'

const { aclRulesFor } = require('../acl.js')

/**
 * What to do where there is no queue: an advice for each kind of refusal, the first that fits. Who changes the rights of a
 * user because the server is old has changed nothing.
 *
 * @type {[refusal: RegExp, advice: (version?: number) => string][]}
 */
const ADVICE = [
  [/^NOPERM/, (version) => `Allow the user what the queue takes: ${aclRulesFor(version)}`],
  [
    /Cluster|CROSSSLOT/i,
    () =>
      'Use redis+cluster:// in the URL, if the addresses that the nodes announce can be reached.',
  ],
  [/redis\.\w+|script|non deterministic/, aboutScripts],
  [
    /nknown|rong number of arg/,
    () =>
      'It is the server or a proxy before it that lacks this, not the user: connect to Redis itself, or do without a queue.',
  ],
]

/** @param {number} version   NaN if it is not known */
function aboutScripts(version) {
  if (version < 5) return 'Use Redis 5 or newer, or Valkey.'
  // Redis 5 knows it in its file only.
  if (version < 7)
    return 'Set lua-replicate-commands yes in redis.conf and restart it, or use Redis 7 or newer.'
  return 'Use Redis 7 or newer itself, or Valkey: their scripts can do that.'
}

/**
 * @param {string} reason   of `locks.info()`
 * @param {Record<string, string>} [info]
 * @returns {string | undefined}
 */
function pollingHint(reason, info) {
  const version = info?.valkey_version ? 7 : Number.parseFloat(info?.redis_version)
  return ADVICE.find(([refusal]) => refusal.test(reason))?.[1](version)
}

module.exports = { pollingHint }
