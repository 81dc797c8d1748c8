-- Lists the holders and the waiters of a lock.
--
-- Keys: lock, queue
-- Arguments: after (only waiters with a larger ticket are listed)
-- Returns: { holders, waiters, next, time }
--   holders  each as in ../read.lua
--   waiters  the live waiters in order, each as { id, owner, capacity or nil, time waited (ms) }
--   next     the `after` for the next page, or nil
--   time     the server's time (ms)
--   If earlier operations have used up the batch's budget, nothing is read and `next` is `after`.

-- Returns a share in the format of ../read.lua.
local function describe_share(lock, id, share, capacity)
  local expires, token, owner = decode_share(share)
  local ttl_left = expires - now()
  if expires == UNKNOWN_EXPIRY then token, ttl_left = false, call('PTTL', lock) end
  return { id, owner, token, ttl_left, capacity }
end

-- Returns the shares unsorted: there may be thousands, and the script blocks the server.
local function list_shares(lock, capacity)
  local shares, formatted = {}, string.format('%.0f', capacity)
  for id, share in each_share(lock) do
    local holder = describe_share(lock, id, share, formatted)
    if holder[4] > 0 or not holder[3] then shares[#shares + 1] = holder end
  end
  return shares
end

-- The case of ../read.lua in which the lock is shared. Returns the oldest share, or a DEFERRED error.
function ops.read(lock)
  if scanned > MAX_SCANNED then return { err = 'DEFERRED' } end
  local _, _, _, _, capacity = read_state(lock)
  local oldest_id, oldest_share, min_token = nil, nil, math.huge
  if capacity then
    for id, share in each_share(lock) do
      local _, token = decode_share(share)
      token = tonumber(token)
      if token < min_token and expiry_of(share) > now() then oldest_id, oldest_share, min_token = id, share, token end
    end
  end
  if not oldest_id then return { false, false, false, 0, false } end
  return describe_share(lock, oldest_id, oldest_share, string.format('%.0f', capacity))
end

local function list_holders(lock)
  local fields = redis.pcall('HMGET', lock, 'id', 'owner', 'fence', 'capacity')
  if is_wrong_type(fields) then fields = {} end
  local id, owner, token, is_shared = unpack(fields)
  if token and is_shared then
    local kind, _, _, _, capacity = read_state(lock)
    if capacity then return list_shares(lock, capacity) end
    return kind == FREE and {} or { { '', DAMAGED, false, call('PTTL', lock), false } }
  end
  if id then return { { id, owner, token, call('PTTL', lock), false } } end
  return call('EXISTS', lock) == 1 and { { '', false, false, call('PTTL', lock), false } } or {}
end

-- Describes the first `count` waiters in `members`, a reply with scores. Skips dead processes.
local function list_waiters(queue, members, count)
  local waiters, is_alive = {}, {}
  for index = 1, 2 * count, 2 do
    local id, process, terms, owner = decode_waiter(members[index])
    if id == '' then
      waiters[#waiters + 1] = { '', DAMAGED, false, 0 }
    elseif is_alive[process] == nil then
      is_alive[process] = get_meta(queue, process) > now()
    end
    if is_alive[process] then
      local _, requested = decode_terms(terms)
      local waited = math.max(0, math.floor(now() - tonumber(members[index + 1]) / 1000))
      waiters[#waiters + 1] = { id, owner, requested and string.format('%.0f', requested) or false, waited }
    end
  end
  return waiters
end

-- The maximum number of waiters that one batch lists. Each costs about as much as a lock.
local MAX_LISTED = 500
local list_budget = MAX_LISTED

function ops.list(lock, queue, after)
  local members = redis.pcall('ZRANGEBYSCORE', queue, '(' .. after, '+inf', 'WITHSCORES', 'LIMIT', 0, list_budget + 1)
  local is_damaged = is_wrong_type(members)
  local has_more = not is_damaged and #members / 2 > list_budget
  if has_more and list_budget < MAX_LISTED or scanned > MAX_SCANNED then
    list_budget = 0
    return { {}, {}, after, now() }
  end
  local holders = list_holders(lock)
  if is_damaged then return { holders, { { '', DAMAGED, false, 0 } }, false, now() } end
  local count = math.min(#members / 2, list_budget)
  local waiters = list_waiters(queue, members, count)
  list_budget = list_budget - count
  return { holders, waiters, has_more and members[2 * count], now() }
end
