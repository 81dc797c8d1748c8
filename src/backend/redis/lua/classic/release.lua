-- Refuse a share of a lock, since only the queue's steps know about those.
-- returns 0 this id has none | an error
local function refuse_share(key, id)
  local share = redis.pcall('HGET', key, '=' .. id)
  return share and { err = 'TRYAGAIN the lock is shared' } or 0
end

-- Delete the lock if, and only if, its id is ours.
-- returns 1 released | 0 not held by us | an error
local function release(key, id)
  local holder = redis.pcall('HGET', key, 'id')
  if holder == id then return redis.pcall('DEL', key) end
  if holder then return holder.err and holder or 0 end
  return refuse_share(key, id)
end
