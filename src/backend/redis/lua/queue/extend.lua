-- Set the remaining time of our lock, for which somebody waits.
-- returns 1 extended
function steps.extend(lock, queue, ttl)
  local left = call('PTTL', lock)
  local expires = call('PEXPIRE', lock, ttl)
  -- Waiters look again when the lock was due to end, which would now be too late. The lock is extended, so no error
  -- may deny that from here on.
  if tonumber(ttl) < left then pcall(tell_first, lock, queue, 0) end
  return expires
end

-- Set the remaining time of our share, as ../extend.lua does for a lock.
-- returns 0 not held by us | 1 extended
function steps.extend_share(lock, queue, id, ttl, renews)
  local _, _, _, queued, capacity = look(lock, true)
  local share = capacity and share_of(lock, id)
  if not share then return 0 end
  local number = tonumber(ttl)
  local left = call('PTTL', lock)
  -- The key lasts at least as long as the longest share. Redis would write a large number with an exponent.
  local lasts = string.match(ttl, '^%d+$') and left > number and string.format('%.0f', left) or ttl
  -- PEXPIRE refuses what is no time, and after it a full server lets the script write.
  call('PEXPIRE', lock, lasts)
  local over, token, owner = read_share(share)
  if renews and now() + number < tonumber(over) then return 1 end
  write_share(lock, id, owner, number, token)
  if queued and now() + number < tonumber(over) then pcall(tell_first, lock, queue, 0) end
  return 1
end
