-- The cases of ../release.lua and ../share_operations.lua in which the lock has waiters, or was acquired
-- by another process.
--
-- Keys: lock, queue
-- Arguments: id
-- Returns: as ../release.lua

-- Notifies the process that acquired the lock that another process is releasing it.
function ops.notify_remote_holder(lock, id)
  -- Version 2 has no tokens, and receives no messages.
  local token = call('HGET', lock, 'fence')
  if not token then return end
  -- Write before publishing: a server that rejects this write would also reject the release.
  call('HDEL', lock, 'fence')
  publish_lost(id, token)
end

-- The same for a share.
function ops.notify_remote_share(id, share)
  local _, token = decode_share(share)
  publish_lost(id, token)
end

-- Releases an exclusive lock, or follows the release of the last share. The caller has checked the id.
function ops.release(lock, queue, queued)
  return release_reply(hand_off(lock, queue, queued))
end

-- Grants the permit that was just released to a waiter.
function ops.refill(lock, queue, queued, capacity)
  local ok, _, local_grants = pcall(promote, lock, queue, queued, capacity, any_id)
  return ok and release_reply(local_grants) or 1
end
