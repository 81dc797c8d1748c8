-- Capability probe: runs every command of the full script on private keys, to find out whether the
-- server and the user's ACL permissions allow it. Continues after a refusal, so that the error can
-- name several commands.
--
-- KEYS: the fencing counter, a private queue
-- ARGV: the process name
-- Returns: 1 passed | { error } if only PUBLISH is refused | an error, which names a missing script
--   feature, or else the refused commands, or else the first failure
local fence, queue, process = KEYS[1], KEYS[2], ARGV[1]
local missing_feature, refused, failed, transient

local function try(command, ...)
  local reply = redis.pcall(command, ...)
  if type(reply) ~= 'table' or not reply.err then return reply end
  local contains = function(words) return string.find(reply.err, words, 1, true) end
  -- Before Redis 7, the message starts with a position in the script.
  local text = string.gsub(reply.err, '^@user_script: %d+: %-?', '')
  if contains('WRONGTYPE') then
    -- The fencing counter was overwritten, which the operations tolerate.
    return
  elseif contains('non deterministic') then
    missing_feature = 'ERR no script of this server may write after non deterministic commands, such as TIME'
  elseif contains('NOREPLICAS ') or contains('MISCONF ') or contains('READONLY ') then
    -- Writes fail for now, but Redis checks ACL permissions first.
    transient = text
  elseif refused then
    refused = refused .. ', ' .. command
  elseif contains('Unknown') then
    refused = 'ERR unknown command: ' .. command
  elseif contains("can't run this command") or contains('no permissions to run') then
    refused = 'NOPERM no permission to run ' .. command
  else
    failed = failed or string.find(text, '^%u+ ') and text or 'ERR ' .. text
  end
end

-- Without set_repl, two waiters could receive a grant. See `publish_unreplicated` in queue/queue.lua.
-- The check is needed even where nothing is published, because it also excludes Kvrocks. That server
-- expires keys while a script runs, and the queue scripts can then grant a lock to two holders.
if not pcall(function() redis.set_repl(redis.REPL_ALL) end) then
  missing_feature = 'ERR no script of this server can use redis.set_repl'
end
try('TIME')
try('GET', fence)
try('EXISTS', fence, queue)
try('PEXPIRE', queue, 1000)
try('DEL', queue)
-- Write the queue only if the commands that delete it work.
if not missing_feature and not refused and not failed then
  try('ZADD', queue, 1, process)
  try('PEXPIRE', queue, 1000)
  try('ZSCORE', queue, process)
  try('ZRANGEBYSCORE', queue, 0, '+inf', 'LIMIT', 0, 1)
  try('ZREMRANGEBYSCORE', queue, '(0', '(1')
  try('ZREM', queue, process)
  try('DEL', queue)
  try('HMGET', queue, 'id')
  try('HSET', queue, 'id', 1, 'owner', 1)
  try('HGET', queue, 'id')
  try('HGETALL', queue)
  try('HLEN', queue)
  try('HDEL', queue, 'id')
  try('PTTL', queue)
  try('DEL', queue)
  try('SET', fence, try('GET', fence) or 0, 'PX', FENCE_TTL)
  local has_passed = not (missing_feature or refused or failed or transient)
  try('PUBLISH', CHANNEL_PREFIX .. process, '')
  if has_passed and (refused or failed) then return { { err = refused or failed } } end
end
refused = missing_feature or refused or failed or transient
return refused and { err = refused } or 1
