-- Do what the steps do, on keys of our own, to find out whether this server and this user's rights
-- allow it. Go on after a command that is refused, so that the answer names more than one.
-- KEYS the fence, a queue   ARGV our process
-- returns 1 | an error: what scripts cannot do here, or else the commands that are refused, or else
--   the first that failed | a list of one error: only PUBLISH is refused
local fence, queue, process = KEYS[1], KEYS[2], ARGV[1]
local lacks, refused, failed, passing

local function try(command, ...)
  local reply = redis.pcall(command, ...)
  if type(reply) ~= 'table' or not reply.err then return reply end
  local says = function(words) return string.find(reply.err, words, 1, true) end
  -- Redis before 7 begins with the place in the script.
  local text = string.gsub(reply.err, '^@user_script: %d+: %-?', '')
  if says('WRONGTYPE') then
    -- Somebody has overwritten the fencing counter, which the operations tolerate.
    return
  elseif says('non deterministic') then
    lacks = 'ERR no script of this server may write after non deterministic commands, such as TIME'
  elseif says('NOREPLICAS ') or says('MISCONF ') or says('READONLY ') then
    -- Nothing can be written for now, but rights are looked at before that.
    passing = text
  elseif refused then
    refused = refused .. ', ' .. command
  elseif says('Unknown') then
    refused = 'ERR unknown command: ' .. command
  elseif says("can't run this command") or says('no permissions to run') then
    refused = 'NOPERM no permission to run ' .. command
  else
    failed = failed or string.find(text, '^%u+ ') and text or 'ERR ' .. text
  end
end

-- Without this, several could be told that they have the lock, see `tell_here`.
if not pcall(function() redis.set_repl(redis.REPL_ALL) end) then
  lacks = 'ERR no script of this server can use redis.set_repl'
end
try('TIME')
try('GET', fence)
try('EXISTS', fence, queue)
try('PEXPIRE', queue, 1000)
try('DEL', queue)
-- The queue that is written from here on is deleted again.
if not lacks and not refused and not failed then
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
  try('SET', fence, try('GET', fence) or 0, 'PX', 7776000000)
  local has_passed = not (lacks or refused or failed or passing)
  try('PUBLISH', 'dist-lock:process:' .. process, '')
  if has_passed and (refused or failed) then return { { err = refused or failed } } end
end
refused = lacks or refused or failed or passing
return refused and { err = refused } or 1
