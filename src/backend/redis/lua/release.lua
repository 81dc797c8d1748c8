-- Releases the lock if `id` holds it, and hands it off to the first waiter. If another process
-- acquired the lock, that process is notified.
--
-- Keys: lock, queue
-- Arguments: id
-- Returns: 1 released | 0 not the holder | { id, token, ... } of the local waiters that now hold it
local function release(lock, queue, id)
  local holder = call('HMGET', lock, 'id', 'queued')
  if not holder[1] then return share_ops().release(lock, queue, id) end
  if holder[1] ~= id then return 0 end
  if string.sub(id, 1, PROCESS_LENGTH) ~= PROCESS then queue_ops().notify_remote_holder(lock, id) end
  if not holder[2] then return call('DEL', lock) end
  return queue_ops().release(lock, queue, tonumber(holder[2]))
end
