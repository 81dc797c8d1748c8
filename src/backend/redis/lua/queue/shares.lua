-- A lock that several hold at once. Its hash has no id, but a field "=id" for each holder, which
-- says until when (ms), with which token and for whom it holds the lock. The other fields are
-- `capacity`, how many may hold it, 0 for any number; `ends`, a time (ms) before which nobody looks
-- for ended shares; and `fence`, the last token.
local NOT_SHARES = 3
-- On average, no more than this many shares are checked per millisecond, as each check goes through
-- all of them.
local PACE = 20

-- Read the terms of a waiter: its ttl, and the capacity it asks for, nil to be alone.
local function parse(terms)
  local ttl, capacity = string.match(terms, '^(%d+):?(%d*)$')
  return ttl, tonumber(capacity)
end

-- How many shares this script has scanned. Beyond MAX_SCANNED, it leaves reads to the next script.
local scanned, MAX_SCANNED = 0, 2000

-- Go through the shares of a lock: the id and the value of each.
local function each_share(lock)
  local fields, at = call('HGETALL', lock), -1
  scanned = scanned + #fields / 2
  return function()
    repeat at = at + 2 until not fields[at] or string.sub(fields[at], 1, 1) == '='
    if fields[at] then return string.sub(fields[at], 2), fields[at + 1] end
  end
end

-- What stands for the end of a share that somebody else has overwritten: it is held as long as the
-- lock lasts, since its holder may still rely on it.
local UNKNOWN = '9007199254740991'
-- What is told in place of an owner that cannot be read.
local DAMAGED = '(damaged)'

-- Until when a share is held, its token and its owner.
local function read_share(share)
  local over, token, owner = string.match(share, '^(%d+) (%d+) (.*)$')
  if over then return over, token, owner end
  return UNKNOWN, '0', DAMAGED
end

-- Until when a share is held, as a number.
local function end_of(share)
  return tonumber(string.match(share, '^(%d+) %d+ ') or UNKNOWN)
end

-- Forget the shares that have ended. A server that is full or a replica refuses to write that down,
-- and then the next to look goes through them again.
-- returns false if none is left, and the lock is free | nil: it has no shares, so it is no lock
local function forget_ended(lock, ends)
  if (tonumber(ends) or 0) > now() then return true end
  local earliest, count, over = math.huge, 0
  for id, share in each_share(lock) do
    over = end_of(share)
    if over <= now() then
      redis.pcall('HDEL', lock, '=' .. id)
    else
      earliest, count = math.min(earliest, over), count + 1
    end
  end
  if not over then return end
  if count == 0 then
    redis.pcall('DEL', lock)
    return false
  end
  redis.pcall('HSET', lock, 'ends', math.max(earliest, now() + math.floor(count / PACE)))
  return true
end

-- How many hold the lock.
local function count_shares(lock, queued)
  return call('HLEN', lock) - NOT_SHARES - (queued and 1 or 0)
end

local function has_room(lock, queued, capacity)
  return capacity == 0 or count_shares(lock, queued) < capacity
end

local function write_down(over, token, owner)
  -- Not as a `%s`, which ends at a NUL character.
  return string.format('%.0f ', over) .. token .. ' ' .. owner
end

-- Take the first share of a lock that is free.
local function open_shares(lock, id, owner, ttl, token, capacity, queued)
  local over = now() + ttl
  call('HSET', lock, 'fence', token, 'capacity', capacity, 'ends', over, '=' .. id, write_down(over, token, owner))
  if queued then call('HSET', lock, 'queued', queued) end
  let_end(lock, ttl)
end

-- Write down a new or renewed share. The key lasts at least as long as the longest share.
local function write_share(lock, id, owner, ttl, token)
  local over = now() + ttl
  call('HSET', lock, '=' .. id, write_down(over, token, owner))
  if over < (tonumber(call('HGET', lock, 'ends')) or 0) then call('HSET', lock, 'ends', over) end
  if call('PTTL', lock) < tonumber(ttl) then call('PEXPIRE', lock, ttl) end
end

-- Take another share.
local function add_share(lock, id, owner, ttl, token)
  call('HSET', lock, 'fence', token)
  write_share(lock, id, owner, ttl, token)
end

-- The share of `id`, if it has one that is not over.
local function share_of(lock, id)
  local share = call('HGET', lock, '=' .. id)
  return share and end_of(share) > now() and share
end

-- Fail unless the two are equal: all who share a lock must agree on how many may.
local function must_agree(capacity, other)
  if capacity ~= other then error({ err = 'PERMITS ' .. string.format('%.0f', other) }, 0) end
end
