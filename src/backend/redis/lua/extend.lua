-- Set the remaining time of the lock if, and only if, its id is ours. Zero or less never comes here:
-- that is a release. A step that `renews` leaves it more time if it has more, and writes all the same,
-- for WAIT.
-- returns 1 extended | 0 not held by us
local function extend(lock, queue, id, ttl, renews)
  local holder = call('HMGET', lock, 'id', 'queued')
  if not holder[1] then return queued().extend_share(lock, queue, id, ttl, renews) end
  if holder[1] ~= id then return 0 end
  if renews then return call('PEXPIRE', lock, string.format('%.0f', math.max(ttl, call('PTTL', lock)))) end
  if not holder[2] then return call('PEXPIRE', lock, ttl) end
  return queued().extend(lock, queue, ttl)
end
