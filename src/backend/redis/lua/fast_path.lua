-- The usual scripts: take a lock, let go of it, or both, since in a process with many callers the next
-- one asks as soon as the last one lets go; extend it; say that we still wait for it. They are carried
-- out here, before the functions are created that only other steps need. Whatever is unusual goes on
-- below, where the same is done for any kind of lock. Constants and answers are strings, because it
-- takes Redis as long to write down a number, or to answer with a list, as to read a key.
-- KEYS, ARGV as batch.lua
-- returns the answer to the only step, or a list of two: 1 done | 0 not held by us, or taken | a token |
--   an id and a token, separated by a space: the lock was handed on to this waiter of our process | the
--   words that `joined` in `answer.rs` reads: we are in the queue | as queue/heartbeat.lua
local met_version_2 = ARGV[2] == 'version-2'
-- Where the first step that is not done yet begins, and the answer to the release if that is done.
local at, freed = met_version_2 and 3 or 2
local cannot_publish = ARGV[at] == 'no-publish'
if cannot_publish then at = at + 1 end

-- What the only step has found so far: who holds the lock, or how many of its keys there are.
local seen

-- A lock that nobody else wants. Outside of a function, it costs a fifteenth less. If a command fails, all is done
-- again below.
if #KEYS < 5 then
  local call, lock, step = redis.pcall, KEYS[2], ARGV[at]
  if step == 'release' then
    seen = call('HMGET', lock, 'id', 'queued')
    local is_ours = seen[1] == ARGV[at + 1] and string.sub(seen[1], 1, 13) == ARGV[1]
    if is_ours and not seen[2] and call('DEL', lock) == 1 then return 1 end
  elseif step == 'acquire' then
    seen = call('EXISTS', lock, KEYS[3])
    local time = seen == 0 and call('TIME')
    if time and time[1] then
      local number, last = time[2]
      if #number < 6 then number = string.sub('00000', #number) .. number end
      number = time[1] .. number
      -- Since 7.0, a server tells its version.
      if redis.REDIS_VERSION_NUM then
        -- To keep the expiry would cost less. But it might then be over while the clock is wrong, though locks are
        -- taken every day, and once the clock is set right, tokens would be repeated.
        last = call('SET', KEYS[1], number, 'PX', '7776000000', 'GET')
      else
        last = call('GET', KEYS[1])
        local written = call('SET', KEYS[1], number, 'PX', '7776000000')
        if written.err then last = written end
      end
      if not last or type(last) == 'string' and last < number and #last <= #number then
        call('HSET', lock, 'id', ARGV[at + 4], 'owner', ARGV[at + 1], 'fence', number)
        if cannot_publish then call('HSET', lock, 'queued', '0') end
        if call('PEXPIRE', lock, ARGV[at + 2]) == 1 then return number end
        -- Without an expiry, the lock would stay for ever.
        call('DEL', lock)
      elseif type(last) == 'string' then
        -- The clock was set back. The number is counted up below.
        call('SET', KEYS[1], last, 'PX', '7776000000')
      end
    end
  end
end

-- returns nothing if something is unusual. Any command may also fail, and then the rest is left to the
-- code below, too: what was done until then is noted in `at` and `freed`, or may be done again. What is
-- only read is handed in, which costs less than to reach for it from inside.
local function usual(met_version_2, seen, OFFER, ALIVE, RECENT, KEPT, LONG)
  local lock, queue, process, step = KEYS[2], KEYS[3], ARGV[1], ARGV[at]
  local is_turn = #KEYS < 7 and KEYS[4] == lock and step == 'release' and ARGV[at + 2] == 'acquire'
  if #KEYS > 4 and not is_turn then return end
  local call = redis.call

  if step == 'renew' or step == 'extend' then
    -- Waiters need not know that it lasts longer.
    if call('HGET', lock, 'id') ~= ARGV[at + 1] or call('PTTL', lock) > (tonumber(ARGV[at + 2]) or -1) then return end
    return call('PEXPIRE', lock, ARGV[at + 2])
  end

  if step == 'beat' then
    local holder = call('HMGET', lock, 'id', 'fence', 'queued')
    local waiter = ARGV[at + 1] .. ' ' .. process .. ' ' .. ARGV[at + 3] .. ' ' .. ARGV[at + 2]
    -- While one of the others has the lock, there is nothing to mend.
    if not holder[1] or not holder[2] or not holder[3] or holder[1] == ARGV[at + 1] then return end
    if holder[3] == '0' then return end
    if not call('ZSCORE', queue, process) or not call('ZSCORE', queue, waiter) then return end
    if tonumber(ARGV[at + 4]) > -(call('ZSCORE', queue, 'delay') or 0) then return end
    local time = call('TIME')
    local now = time[1] * 1000 + math.floor(time[2] / 1000)
    call('ZADD', queue, -(now + ALIVE), process)
    call('PEXPIRE', queue, KEPT)
    return { { 1, call('PTTL', lock), holder[1], holder[2], now, 1 } }
  end

  -- Who gets the lock now. If that is the first in the queue: its member there, its process, and the
  -- number of hand-offs before and after this one.
  local id, owner, ttl, waiter, theirs, turns, queued
  if step == 'release' then
    local holder = seen or call('HMGET', lock, 'id', 'queued')
    if holder[1] ~= ARGV[at + 1] then return holder[1] and not is_turn and 0 or nil end
    if string.sub(holder[1], 1, 13) ~= process then return end
    turns = holder[2]
    waiter = turns and call('ZRANGEBYSCORE', queue, '0', '+inf', 'LIMIT', '0', '1')[1]
    if not waiter then
      if not turns or is_turn or call('ZSCORE', queue, 'shut') then return end
      call('DEL', lock, queue)
      return 1
    end
    id, theirs, ttl, owner = string.match(waiter, '^(%S+) (%S+) (%d+) (.*)$')
    if not id then return end
    queued = turns == '1' and '2' or turns == '2' and '3' or turns == '3' and '4' or '1'
    -- It may be the turn of version 2.
    if queued == '1' and (met_version_2 or call('ZSCORE', queue, 'version-2') or call('HGET', lock, 'polled')) then return end
  end

  -- The acquire, who has the lock then, and the time it has left.
  local asks, holder, token, left = is_turn and at + 2 or step == 'acquire' and at
  local wait = asks and ARGV[asks + 3]
  if not waiter then
    if not asks or seen == 0 or wait ~= '0' and wait ~= '1' then return end
    local taken = call('HMGET', lock, 'id', 'fence', 'queued')
    holder, token, turns = taken[1], taken[2], taken[3]
    -- A lock that is shared has no id, and one of version 2 no token.
    if not holder or not token then return end
    if holder == ARGV[asks + 4] then
      -- It was told that the lock was handed on to it, and asks for its whole ttl.
      if call('PTTL', lock) >= tonumber(ARGV[asks + 2]) then return end
      call('PEXPIRE', lock, ARGV[asks + 2])
      return token
    end
    if wait == '0' then return 0 end
    if turns == '0' then return end
    -- A hash without an expiry is somebody's data.
    left = call('PTTL', lock)
    if left < 0 then return end
  end

  -- In microseconds.
  local time = call('TIME')
  local seconds, microseconds = time[1], time[2]
  if #microseconds < 6 then microseconds = string.sub('00000', #microseconds) .. microseconds end
  time = seconds .. microseconds
  local now = math.floor(time / 1000)

  local here = theirs == process
  if waiter and not here then
    local alive = -(call('ZSCORE', queue, theirs) or 0) - now
    if alive <= 0 or alive > 2 * ALIVE then return end
    if tonumber(ttl) > OFFER then ttl = OFFER end
  end

  -- The token of who gets the lock, and the ticket of who joins the queue. The same as next_number, with a
  -- command fewer where a server tells its version: since 7.0.
  local number, last = time
  if redis.REDIS_VERSION_NUM then
    last = call('SET', KEYS[1], number, 'PX', '7776000000', 'GET')
  else
    last = call('GET', KEYS[1])
    call('SET', KEYS[1], number, 'PX', '7776000000')
  end
  if last and (last >= number or #last > #number) then
    last = tonumber(last) or 0
    if last >= tonumber(number) and last < 2 ^ 53 - 1 then number = string.format('%.0f', last + 1) end
    call('SET', KEYS[1], number, 'PX', '7776000000')
  end

  if waiter then
    call('HSET', lock, 'id', id, 'owner', owner, 'fence', number, 'queued', queued)
    local heard = redis.pcall('PEXPIRE', lock, ttl)
    if heard == 1 and not here then
      redis.set_repl(redis.REPL_NONE)
      heard = redis.pcall('PUBLISH', 'dist-lock:process:' .. theirs, 'granted ' .. id .. ' ' .. number .. ' ' .. now .. ' ' .. lock)
      redis.set_repl(redis.REPL_ALL)
    end
    if type(heard) == 'table' or heard == 0 then
      -- It is ours again, to be released below.
      call('HSET', lock, 'id', ARGV[at + 1], 'queued', turns)
      return
    end
    freed, at = here and id .. ' ' .. number or 1, asks or at
    call('ZREM', queue, waiter)
    if not asks then return freed end
    holder, token, turns, left = id, number, queued, ttl
    if wait == '0' and holder ~= ARGV[asks + 4] then return { freed, 0 } end
    if wait ~= '1' or holder == ARGV[asks + 4] then return end
  end

  -- Others have the lock, and we join the queue. If a waiter of our process has just left it, that one says often
  -- enough that it is alive.
  if not here then
    local alive = seen ~= 1 and call('ZSCORE', queue, process)
    alive = alive and -alive - now or 0
    if alive <= ALIVE - RECENT or alive > ALIVE then
      local is_new = call('ZADD', queue, -(now + ALIVE), process, '-1', LONG) > 0
      if is_new and seen ~= 1 then call('ZREMRANGEBYSCORE', queue, '(' .. -now, '(-1e12') end
      call('PEXPIRE', queue, KEPT)
    end
  end
  waiter = ARGV[asks + 4] .. ' ' .. process .. ' ' .. ARGV[asks + 2] .. ' ' .. ARGV[asks + 1]
  -- A waiter that asks again keeps its place.
  if call('ZADD', queue, 'NX', number, waiter) == 0 then number = call('ZSCORE', queue, waiter) end
  if not turns then call('HSET', lock, 'queued', '1') end
  local answer = left .. ' ' .. holder .. ' ' .. token .. ' ' .. time
  if number ~= time then answer = answer .. ' ' .. number end
  return freed and { freed, answer } or answer
end

local done, answer = pcall(usual, met_version_2, seen, OFFER, ALIVE, RECENT, KEPT, LONG)
if done and answer then return answer end
