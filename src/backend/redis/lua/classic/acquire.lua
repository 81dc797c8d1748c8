-- Acquires the lock if it is free. If `id` already holds it (after a retry or a lost reply), renews
-- it, unless it has been extended. If other processes queue for the lock, sets its `polled` field, so
-- that they open barge windows.
--
-- Keys: lock
-- Arguments: id, owner, ttl (ms)
-- Returns: 1 acquired | -1 busy, or a key of another type | an error

-- Returns whether the hash is a lock with a queue, rather than application data. Only its fields can
-- show that: PTTL needs another ACL permission, and older servers forbid writes after it.
local function is_queued_lock(key, holder)
  if type(holder) ~= 'string' or #holder ~= 25 or not string.match(holder, '^c[a-z0-9]+$') then return false end
  return tonumber(redis.pcall('HGET', key, 'queued')) and tonumber(redis.pcall('HGET', key, 'fence'))
end

local function acquire(key, id, owner, ttl)
  local exists = redis.pcall('EXISTS', key)
  if exists == 0 then
    local written = redis.pcall('HMSET', key, 'id', id, 'owner', owner)
    if written.err then return written end
    local result = redis.pcall('PEXPIRE', key, ttl)
    -- Without a TTL, the lock would never expire.
    if result ~= 1 then redis.pcall('DEL', key) end
    return result
  end
  if exists ~= 1 then return exists end
  local holder = redis.pcall('HGET', key, 'id')
  if holder ~= id then
    if is_queued_lock(key, holder) then redis.pcall('HMSET', key, 'polled', 1) end
    return -1
  end
  -- A holder that has extended the lock already got its reply. So this is a delayed duplicate, which
  -- must not shorten the lock. Comparing PTTL instead would make older servers reject the write.
  if redis.pcall('HGET', key, 'extended') == id then return 1 end
  return redis.pcall('PEXPIRE', key, ttl)
end
