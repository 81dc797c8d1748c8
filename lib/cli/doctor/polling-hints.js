'use strict'

const { aclRulesFor } = require('../acl.js')

/**
 * What to do where there is no queue: an advice for each kind of refusal, the first that fits. Who changes the rights of a
 * user because the server is old has changed nothing.
 *
 * @type {[refusal: RegExp, advice: (version?: number) => string][]}
 */
const ADVICE = [
  [/^NOPERM/, (version) => `Grant the user the ACL permissions for the queue: ${aclRulesFor(version)}`],
  [
    /Cluster|CROSSSLOT/i,
    () =>
      'Use redis+cluster:// in the URL, if the addresses that the nodes announce are reachable.',
  ],
  [/redis\.\w+|script|non deterministic/, aboutScripts],
  [
    /nknown|rong number of arg/,
    () =>
      'The server or a proxy in front of it lacks this command; it is not an ACL problem. Connect to Redis directly, or stay in polling mode.',
  ],
]

/** @param {number} version   NaN if it is not known */
function aboutScripts(version) {
  if (version < 5) return 'Use Redis 5 or newer, or Valkey.'
  // Redis 5 knows it in its file only.
  if (version < 7)
    return 'Set lua-replicate-commands yes in redis.conf and restart Redis, or use Redis 7 or newer.'
  return 'Use genuine Redis 7 or newer, or Valkey: their Lua scripting supports this.'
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
