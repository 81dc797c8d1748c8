-- Sets the TTL of the lock if `id` holds it. A renewal never shortens the TTL, but always writes, so
-- that WAIT covers it.
--
-- Keys: lock, queue
-- Arguments: id, ttl (ms; positive, because the client sends a release otherwise)
-- Returns: 1 extended | 0 not the holder
local function extend(lock, queue, id, ttl, is_renewal)
  local holder = call('HMGET', lock, 'id', 'queued')
  if not holder[1] then return queue_ops().extend_share(lock, queue, id, ttl, is_renewal) end
  if holder[1] ~= id then return 0 end
  if is_renewal then return call('PEXPIRE', lock, string.format('%.0f', math.max(ttl, call('PTTL', lock)))) end
  if not holder[2] then return call('PEXPIRE', lock, ttl) end
  return queue_ops().extend(lock, queue, ttl)
end
