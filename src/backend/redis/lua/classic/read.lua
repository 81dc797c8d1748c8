-- Reads the holder of the lock.
--
-- Keys: lock
-- Arguments: none
-- Returns: { id, owner }, with nil for a missing field | an error
local function read(key)
  return redis.pcall('HMGET', key, 'id', 'owner')
end
