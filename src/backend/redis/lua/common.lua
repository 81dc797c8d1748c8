-- Helpers for all operations of a batch: one reading of the clock, and the counter that provides
-- fencing tokens and tickets. A command that fails aborts only its own operation.
--
-- An exclusive lock is a hash with these fields. For shared locks, see shares.lua.
--   id, owner  the holder, as in version 2
--   fence      its fencing token
--   queued     set once a waiter has queued: the number of handoffs since the last barge window.
--              0 marks a holder that may be unable to publish a handoff, so that waiters poll.
--   polled     set by a process that polls and may not access the queue; see classic/acquire.lua
local FENCE, PROCESS = KEYS[1], ARGV[1]

local call = redis.call
local seconds, microseconds, milliseconds

local function read_clock()
  local time = call('TIME')
  seconds, microseconds = time[1], time[2]
end

-- Returns the server's time in milliseconds, which is constant within a batch.
local function now()
  if not seconds then read_clock() end
  milliseconds = milliseconds or seconds * 1000 + math.floor(microseconds / 1000)
  return milliseconds
end

-- Returns whether `reply` is a WRONGTYPE error. Raises any other error.
local function is_wrong_type(reply)
  if type(reply) ~= 'table' or not reply.err then return false end
  if string.find(reply.err, 'WRONGTYPE', 1, true) then return true end
  error(reply, 0)
end

-- The last number issued, as a string. From the second number on, also its leading digits and its
-- last digit.
local last_number, high, low

-- Returns a strictly increasing number: the server's time in microseconds, or the last number plus
-- one if that is larger. The clock thus replaces a lost counter. The number is a string in which
-- usually only the last digit changes, because formatting it is the costliest part of an operation.
local function next_number()
  if not last_number then
    if not seconds then read_clock() end
    local number, last = seconds .. string.sub('000000', #microseconds + 1) .. microseconds, redis.pcall('GET', FENCE)
    -- The clock replaces a counter that was overwritten, but not a counter that we may not read.
    last = not is_wrong_type(last) and tonumber(last) or 0
    -- This script never writes 2^53 - 1 or more, and could not increment such a value.
    if last >= tonumber(number) and last < 2 ^ 53 - 1 then number = string.format('%.0f', last + 1) end
    last_number = number
    return number
  end
  if not low then high, low = string.sub(last_number, 1, -2), tonumber(string.sub(last_number, -1)) end
  low = low + 1
  if low > 9 then
    high, low = string.format('%.0f', high + 1), 0
  end
  last_number = high .. string.sub('0123456789', low + 1, low + 1)
  return last_number
end

-- Converts a raised error to the result of its operation.
local function error_reply(failure)
  if type(failure) == 'table' then return failure end
  -- Command errors start with their code. Lua errors start with a position in the script.
  return { err = string.find(failure, '^%u+ ') and failure or 'ERR ' .. failure }
end

-- Stores the last number issued.
local function save_counter()
  if last_number then redis.pcall('SET', FENCE, last_number, 'PX', FENCE_TTL) end
end

-- Renews the lock, but never shortens it: a repeated acquire may arrive after an extension, and the
-- clock may have gone backwards. Always writes, because WAIT covers only its own connection's writes.
local function renew(lock, id, ttl)
  if call('PTTL', lock) < tonumber(ttl) then call('PEXPIRE', lock, ttl) else call('HSET', lock, 'id', id) end
end

-- Sets the TTL of a lock that was just written. On failure, deletes the lock, which would otherwise
-- never expire. A server that stalls inside any PEXPIRE may delete the key at once, so a later write
-- to the key needs a TTL again.
local function expire_or_delete(lock, ttl)
  local reply = redis.pcall('PEXPIRE', lock, ttl)
  if reply == 1 then return end
  call('DEL', lock)
  error(reply, 0)
end

-- Writes an exclusive lock. Returns its token, which is a new one unless `token` is given.
local function take(lock, id, owner, ttl, token)
  token = token or next_number()
  call('HSET', lock, 'id', id, 'owner', owner, 'fence', token)
  if cannot_publish then redis.pcall('HSET', lock, 'queued', '0') end
  expire_or_delete(lock, ttl)
  return token
end
