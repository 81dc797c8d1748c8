-- The cases of ../extend.lua in which the lock has waiters or is shared.
--
-- Keys: lock, queue
-- Arguments: id, ttl (ms)
-- Returns: 1 extended | 0 not the holder

-- Sets the TTL of an exclusive lock that has waiters. The caller has checked the id.
function ops.extend(lock, queue, ttl)
  local ttl_left = call('PTTL', lock)
  local result = call('PEXPIRE', lock, ttl)
  -- Waiters check again at the old expiry, which would now be too late. The TTL has changed, so a
  -- failed notification must not fail the operation.
  if tonumber(ttl) < ttl_left then pcall(notify_first, lock, queue, 0) end
  return result
end

-- Sets the TTL of one share.
function ops.extend_share(lock, queue, id, ttl, is_renewal)
  local _, _, _, queued, capacity = read_state(lock, true)
  if not capacity then return 0 end
  local result, is_shorter = extend_share(lock, id, ttl, is_renewal)
  if queued and is_shorter then pcall(notify_first, lock, queue, 0) end
  return result
end
