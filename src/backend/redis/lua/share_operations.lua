-- Acquires and releases shares, and reads a lock of any kind. These need the queue's operations only if
-- the lock is contended.

-- Reads the state of the lock. A hash without a TTL is application data, which waiters must not
-- modify. It counts as FOREIGN, unless `allows_persistent` is set.
-- Returns the kind of holder and its id ('' if free or shared). For OURS, also returns the token,
--   the `queued` field or nil, and the capacity if the lock is shared. The further results spare a
--   second read, and may be nil: the share of `caller`, the field `ends`, and the key's TTL.
local function read_state(lock, allows_persistent, caller)
  local fields = caller and redis.pcall('HMGET', lock, 'id', 'fence', 'queued', 'capacity', 'ends', '=' .. caller)
    or redis.pcall('HMGET', lock, 'id', 'fence', 'queued', 'capacity', 'ends')
  if is_wrong_type(fields) then return FOREIGN, '' end
  local id, fence, queued, capacity, next_scan, share = unpack(fields)
  local ttl_left = fence and not allows_persistent and call('PTTL', lock) or nil
  if ttl_left == -1 then return FOREIGN, id or '' end
  -- Application data may use any field name, so a lock must have both a token and a holder.
  local is_held = id
  if fence and capacity then
    is_held = (tonumber(next_scan) or 0) > now()
    if not is_held then is_held, next_scan = remove_expired_shares(lock), nil end
    if is_held == false then return FREE, '' end
  end
  if fence and is_held then
    return OURS, id or '', fence, tonumber(queued), tonumber(capacity), share, next_scan, ttl_left
  end
  if id or call('EXISTS', lock) == 1 then return FOREIGN, id or '' end
  return FREE, ''
end

-- Takes a free lock, or its first share if `capacity` is given. Returns the token.
local function take_or_open_shares(lock, id, owner, ttl, capacity)
  if not capacity then return take(lock, id, owner, ttl) end
  local token = next_number()
  open_shares(lock, id, owner, ttl, token, capacity, cannot_publish and 0)
  return token
end

-- Returns the `token` of the caller's grant. If the caller cannot publish its handoff, first marks the
-- lock so that waiters poll.
local function grant_reply(lock, token)
  if cannot_publish and call('EXISTS', lock) == 1 then call('HSET', lock, 'queued', 0) end
  return token
end

-- Takes another share of a lock that has room. Returns the token. See `write_share` for the last arguments.
local function take_share(lock, id, owner, ttl, next_scan, ttl_left)
  local token = next_number()
  write_share(lock, id, owner, ttl, token, true, next_scan, ttl_left)
  return grant_reply(lock, token)
end

-- Takes a new share of a lock that has no queue, and is free or has room. Returns the token, or nil in
-- all other cases, which queue/acquire.lua handles.
local function take_uncontended_share(lock, queue, id, owner, terms)
  local ttl, requested = decode_terms(terms)
  local key_count = call('EXISTS', lock, queue)
  if key_count == 0 then return take_or_open_shares(lock, id, owner, ttl, requested) end
  if key_count == 2 then return end
  local _, _, _, queued, capacity, share, next_scan, ttl_left = read_state(lock, false, id)
  if capacity ~= requested or share or not has_room(lock, queued, capacity) then return end
  return take_share(lock, id, owner, ttl, next_scan, ttl_left)
end

-- Releases one share. Returns as release.lua.
local function release_share(lock, queue, id)
  local _, _, _, queued, capacity, share = read_state(lock, true, id)
  share = capacity and share_of(lock, id, share)
  if not share then return 0 end
  call('HDEL', lock, '=' .. id)
  if string.sub(id, 1, PROCESS_LENGTH) ~= PROCESS then queue_ops().notify_remote_share(id, share) end
  if count_shares(lock, queued) == 0 then
    call('DEL', lock)
    return queued and queue_ops().release(lock, queue, queued) or 1
  end
  return queued and capacity > 0 and queue_ops().refill(lock, queue, queued, capacity) or 1
end
