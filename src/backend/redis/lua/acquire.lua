-- Acquires an exclusive lock that is free and has no queue. queue/acquire.lua handles all other cases.
--
-- Keys: lock, queue
-- Arguments: id, owner, ttl (ms), wait, delay, waited (see queue/acquire.lua)
-- Returns: the fencing token, or a result of queue/acquire.lua
local function acquire(lock, queue, id, owner, ttl, wait, delay, waited)
  if call('EXISTS', lock, queue) == 0 then return take(lock, id, owner, ttl) end
  return queue_ops().acquire(lock, queue, id, owner, ttl, wait, delay, waited)
end
