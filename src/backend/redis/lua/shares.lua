-- Storage of shared locks and semaphores. A share is one holder's part of such a lock.
--
-- The hash has no `id`. Its fields are:
--   =<id>     one per holder: "expiry token owner", with the expiry in ms
--   capacity  the maximum number of holders, or 0 for unlimited
--   ends      the time (ms) before which nobody checks for expired shares
--   fence     the latest token
--   queued    optional; see common.lua

-- The number of mandatory fields that are not shares.
local FIXED_FIELDS = 3
-- Limits the average cost of scans for expired shares, each of which reads all shares.
local SHARES_SCANNED_PER_MS = 20

-- Returns the TTL and the requested capacity in a waiter's terms. The capacity is nil if exclusive.
local function decode_terms(terms)
  local ttl, capacity = string.match(terms, '^(%d+):?(%d*)$')
  return ttl, tonumber(capacity)
end

-- How many shares this script has scanned. Beyond MAX_SCANNED, it defers reads to the next script.
local scanned, MAX_SCANNED = 0, 2000

-- Iterates over the id and the encoded value of each share.
local function each_share(lock)
  local fields, index = call('HGETALL', lock), -1
  scanned = scanned + #fields / 2
  return function()
    repeat index = index + 2 until not fields[index] or string.sub(fields[index], 1, 1) == '='
    if fields[index] then return string.sub(fields[index], 2), fields[index + 1] end
  end
end

-- The expiry of a corrupt share. It lasts as long as the key, because its holder may still rely on it.
local UNKNOWN_EXPIRY = '9007199254740991'
-- Reported in place of an owner that cannot be read.
local DAMAGED = '(damaged)'

local function encode_share(expires, token, owner)
  -- The owner is concatenated, because `%s` stops at a NUL character.
  return string.format('%.0f ', expires) .. token .. ' ' .. owner
end

-- Returns the expiry, the token and the owner of a share, as strings.
local function decode_share(share)
  local expires, token, owner = string.match(share, '^(%d+) (%d+) (.*)$')
  if expires then return expires, token, owner end
  return UNKNOWN_EXPIRY, '0', DAMAGED
end

-- Returns the expiry of a share as a number.
local function expiry_of(share)
  return tonumber(string.match(share, '^(%d+) %d+ ') or UNKNOWN_EXPIRY)
end

-- Removes expired shares. A replica or a server at maxmemory rejects the writes, and the next
-- operation then repeats the check.
-- Returns true if shares remain | false if the lock is now free | nil if the hash has no shares, and
--   so is not a lock
local function remove_expired_shares(lock)
  local earliest, count, expires = math.huge, 0
  for id, share in each_share(lock) do
    expires = expiry_of(share)
    if expires <= now() then
      redis.pcall('HDEL', lock, '=' .. id)
    else
      earliest, count = math.min(earliest, expires), count + 1
    end
  end
  if not expires then return end
  if count == 0 then
    redis.pcall('DEL', lock)
    return false
  end
  redis.pcall('HSET', lock, 'ends', math.max(earliest, now() + math.floor(count / SHARES_SCANNED_PER_MS)))
  return true
end

local function count_shares(lock, queued)
  return call('HLEN', lock) - FIXED_FIELDS - (queued and 1 or 0)
end

local function has_room(lock, queued, capacity)
  return capacity == 0 or count_shares(lock, queued) < capacity
end

-- Writes the first share of a free lock.
local function open_shares(lock, id, owner, ttl, token, capacity, queued)
  local expires = now() + ttl
  local share = encode_share(expires, token, owner)
  call('HSET', lock, 'fence', token, 'capacity', capacity, 'ends', expires, '=' .. id, share)
  if queued then call('HSET', lock, 'queued', queued) end
  expire_or_delete(lock, ttl)
end

-- Writes a share of a lock that is already shared. The key lives at least as long as its longest share.
-- `next_scan` (the field `ends`) and `ttl_left` (the key's TTL) are read unless they are given.
local function write_share(lock, id, owner, ttl, token, is_new, next_scan, ttl_left)
  local expires = now() + ttl
  local share = encode_share(expires, token, owner)
  if is_new then call('HSET', lock, 'fence', token, '=' .. id, share) else call('HSET', lock, '=' .. id, share) end
  if expires < (tonumber(next_scan or call('HGET', lock, 'ends')) or 0) then call('HSET', lock, 'ends', expires) end
  if (ttl_left or call('PTTL', lock)) < tonumber(ttl) then call('PEXPIRE', lock, ttl) end
end

-- Returns the share of `id`, or false if it has none or the share has expired. `share` is its field,
-- which is read unless it is given.
local function share_of(lock, id, share)
  if share == nil then share = call('HGET', lock, '=' .. id) end
  return share and expiry_of(share) > now() and share
end

-- Sets the TTL of the share of `id`. A renewal never shortens it.
-- Returns 1 extended | 0 not a holder, and whether the share now expires sooner
local function extend_share(lock, id, ttl, is_renewal)
  local share = share_of(lock, id)
  if not share then return 0 end
  local duration = tonumber(ttl)
  local ttl_left = call('PTTL', lock)
  -- The key must outlive its longest share. Redis would format a large number with an exponent.
  local key_ttl = string.match(ttl, '^%d+$') and ttl_left > duration and string.format('%.0f', ttl_left) or ttl
  -- PEXPIRE rejects an invalid TTL. After this first write, a server at maxmemory allows the others.
  call('PEXPIRE', lock, key_ttl)
  local expires, token, owner = decode_share(share)
  local is_shorter = now() + duration < tonumber(expires)
  if is_renewal and is_shorter then return 1 end
  write_share(lock, id, owner, duration, token)
  return 1, is_shorter
end

-- Returns whether the capacities are equal. If not, passes the existing one to `on_mismatch`, or raises a
-- PERMITS error without that.
local function check_capacity(requested, existing, on_mismatch)
  if requested == existing then return true end
  if not on_mismatch then error({ err = 'PERMITS ' .. string.format('%.0f', existing) }, 0) end
  on_mismatch(existing)
  return false
end
