-- Set the remaining time of the lock if, and only if, its id is ours. A step that `renews` leaves it
-- more time if it has more; but only since 7.0, because to look at the time would forbid older servers to write.
-- returns 1 extended | 0 not held by us | an error
local function extend(key, id, ttl, renews)
  local holder = redis.pcall('HGET', key, 'id')
  if holder == id then
    -- For acquire.lua. A server that is full refuses this, but not the extension.
    redis.pcall('HMSET', key, 'extended', id)
    if not renews or not redis.REDIS_VERSION_NUM then return redis.pcall('PEXPIRE', key, ttl) end
    local expires = redis.pcall('PEXPIRE', key, ttl, 'GT')
    return expires == 0 and 1 or expires
  end
  if holder then return holder.err and holder or 0 end
  return refuse_share(key, id)
end
