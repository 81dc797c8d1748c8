'use strict'

/** What a user needs for the queue, besides the keys of the locks; `docs/connections.md` has the whole line. */
const ACL_RULES =
  '~dist-lock:* &dist-lock:* +eval +evalsha +subscribe +publish +time +exists +get +set +del +hset ' +
  '+hget +hgetall +hlen +hdel +hmget +pexpire +pttl +zadd +zrem +zscore +zrangebyscore ' +
  '+zremrangebyscore'

/** Those that `ACL SETUSER` understands: Redis 6.0 knows no rights for channels. */
function aclRulesFor(version) {
  return version < 6.2 ? ACL_RULES.replace('&dist-lock:* ', '') : ACL_RULES
}

/**
 * What to do if a user may not even look at a lock.
 *
 * @param {string} prefix   of the keys of the locks
 */
function aclHint(prefix) {
  return `The Redis user needs ~${prefix}* ${ACL_RULES}, plus +scan for ls and watch. Add +select for a database other than 0, and +cluster|slots +asking for a Cluster. On Redis 6.0, omit &dist-lock:*.`
}

module.exports = { ACL_RULES, aclHint, aclRulesFor }
