-- Reads the holder of the lock.
--
-- Keys: lock
-- Arguments: none
-- Returns: { id, owner, token, remaining TTL (ms), capacity }, with nil for a missing field
local function read(lock)
  local id, owner, token, capacity = unpack(call('HMGET', lock, 'id', 'owner', 'fence', 'capacity'))
  if token and capacity then return queue_ops().read(lock) end
  return { id, owner, token, call('PTTL', lock), false }
end
