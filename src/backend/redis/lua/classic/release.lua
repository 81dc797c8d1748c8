-- Deletes the lock if `id` holds it.
--
-- Keys: lock
-- Arguments: id
-- Returns: 1 released | 0 not the holder | an error

-- Returns an error if `id` holds a share, which only the full script can handle, and 0 otherwise.
local function reject_share(key, id)
  local share = redis.pcall('HGET', key, '=' .. id)
  return share and { err = 'TRYAGAIN the lock is shared' } or 0
end

local function release(key, id)
  local holder = redis.pcall('HGET', key, 'id')
  if holder == id then return redis.pcall('DEL', key) end
  if holder then return holder.err and holder or 0 end
  return reject_share(key, id)
end
