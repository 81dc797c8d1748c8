-- Removes a waiter from the queue. If it was granted the lock in the meantime, releases the lock.
--
-- Keys: lock, queue
-- Arguments: id, owner, terms
-- Returns: as ../release.lua
function ops.cancel(lock, queue, id, owner, terms)
  local kind, holder, _, _, capacity = read_state(lock)
  dequeue(lock, queue, encode_waiter(id, owner, terms), capacity)
  -- A key of another type cannot be released.
  if kind == FOREIGN and holder == '' then return 0 end
  return release(lock, queue, id)
end
