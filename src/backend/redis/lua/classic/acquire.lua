-- Whether the hash is a lock that has a queue, and not somebody's data. Its expiry cannot be read: that takes
-- another permission, and older servers forbid writes after it. So it is recognised by its fields.
local function is_queued_lock(key, holder)
  if type(holder) ~= 'string' or #holder ~= 25 or not string.match(holder, '^c[a-z0-9]+$') then return false end
  return tonumber(redis.pcall('HGET', key, 'queued')) and tonumber(redis.pcall('HGET', key, 'fence'))
end

-- Take the lock if it is free. If we hold it already (a repeated call, a lost reply), renew it
-- unless it was extended. If others queue for it, a field tells them that somebody polls, too, so that
-- they leave us our share of the turns.
-- returns 1 ours | -1 taken, also by a key of another type, and there is no queue | an error
local function acquire(key, id, owner, ttl)
  local taken = redis.pcall('EXISTS', key)
  if taken == 0 then
    local written = redis.pcall('HMSET', key, 'id', id, 'owner', owner)
    if written.err then return written end
    local expires = redis.pcall('PEXPIRE', key, ttl)
    -- Without an expiry, the lock would stay for ever.
    if expires ~= 1 then redis.pcall('DEL', key) end
    return expires
  end
  if taken ~= 1 then return taken end
  local holder = redis.pcall('HGET', key, 'id')
  if holder ~= id then
    if is_queued_lock(key, holder) then redis.pcall('HMSET', key, 'polled', 1) end
    return -1
  end
  -- Whoever has extended the lock was told that it has it, so this is a late copy of its attempt, which
  -- must not shorten the lock. To look at the time left instead would forbid older servers to write.
  if redis.pcall('HGET', key, 'extended') == id then return 1 end
  return redis.pcall('PEXPIRE', key, ttl)
end
