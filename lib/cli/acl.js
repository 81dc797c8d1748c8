'use strict'

// The Redis ACL rules that locks need, for hints in error messages and in doctor.

/**
 * ACL rules for queue mode, apart from the lock keys. `docs/connections.md` has the full command.
 */
const ACL_RULES =
  '~dist-lock:* &dist-lock:* +eval +evalsha +subscribe +publish +time +exists +get +set +del +hset ' +
  '+hget +hgetall +hlen +hdel +hmget +pexpire +pttl +zadd +zrem +zscore +zrangebyscore ' +
  '+zremrangebyscore'

/** The rules that `ACL SETUSER` accepts in this version. Redis 6.0 has no channel permissions. */
function aclRulesFor(version) {
  return version < 6.2 ? ACL_RULES.replace('&dist-lock:* ', '') : ACL_RULES
}

/**
 * The hint for a NOPERM error, when the user may not even read a lock.
 *
 * @param {string} prefix   the lock key prefix
 */
function aclHint(prefix) {
  return `The Redis user needs ~${prefix}* ${ACL_RULES}, plus +scan for ls and watch. Add +select for a database other than 0, and +cluster|slots +asking for a Cluster. On Redis 6.0, omit &dist-lock:*.`
}

module.exports = { ACL_RULES, aclHint, aclRulesFor }
