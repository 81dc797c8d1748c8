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
  local share = capacity and share_of(lock, id)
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
  if queued and is_shorter then pcall(notify_first, lock, queue, 0) end
  return 1
end
