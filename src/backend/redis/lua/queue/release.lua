-- The cases of ../release.lua in which the lock has waiters, is shared, or was acquired by another
-- process.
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

-- Releases an exclusive lock that has waiters. The caller has checked the id.
function ops.release(lock, queue, queued)
  return release_reply(hand_off(lock, queue, queued))
end

-- Releases one share.
function ops.release_share(lock, queue, id)
  local _, _, _, queued, capacity = read_state(lock, true)
  local share = capacity and share_of(lock, id)
  if not share then return 0 end
  call('HDEL', lock, '=' .. id)
  if string.sub(id, 1, PROCESS_LENGTH) ~= PROCESS then
    local _, token = decode_share(share)
    publish_lost(id, token)
  end
  if count_shares(lock, queued) == 0 then
    call('DEL', lock)
    return queued and release_reply(hand_off(lock, queue, queued)) or 1
  end
  if not queued or capacity == 0 then return 1 end
  local ok, _, local_grants = pcall(promote, lock, queue, queued, capacity, any_id)
  return ok and release_reply(local_grants) or 1
end
