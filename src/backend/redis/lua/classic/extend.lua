-- Sets the TTL of the lock if `id` holds it. Since Redis 7.0, a renewal never shortens the TTL. Older
-- servers lack PEXPIRE GT, and reading the TTL would make them reject the write.
--
-- Keys: lock
-- Arguments: id, ttl (ms)
-- Returns: 1 extended | 0 not the holder | an error
local function extend(key, id, ttl, is_renewal)
  local holder = redis.pcall('HGET', key, 'id')
  if holder == id then
    -- acquire.lua reads this field. A server at maxmemory rejects the write, but not the extension.
    redis.pcall('HMSET', key, 'extended', id)
    if not is_renewal or not redis.REDIS_VERSION_NUM then return redis.pcall('PEXPIRE', key, ttl) end
    local result = redis.pcall('PEXPIRE', key, ttl, 'GT')
    return result == 0 and 1 or result
  end
  if holder then return holder.err and holder or 0 end
  return reject_share(key, id)
end
