-- What is told of a share: its id, owner, token, time left (ms), and how many may have one.
local function holder_of(lock, id, share, capacity)
  local over, token, owner = read_share(share)
  local left = over - now()
  if over == UNKNOWN then token, left = false, call('PTTL', lock) end
  return { id, owner, token, left, capacity }
end

-- The shares of a lock, in any order: there may be thousands, and others wait.
local function shares_of(lock, capacity)
  local shares, most = {}, string.format('%.0f', capacity)
  for id, share in each_share(lock) do
    local holder = holder_of(lock, id, share, most)
    if holder[4] > 0 or not holder[3] then shares[#shares + 1] = holder end
  end
  return shares
end

-- Tell who holds a lock that has shares.
-- returns as read.lua, for the one that has had its share for the longest time | the error DEFERRED
function steps.read(lock)
  if scanned > MAX_SCANNED then return { err = 'DEFERRED' } end
  local _, _, _, _, capacity = look(lock)
  local first_id, first_share, least = nil, nil, math.huge
  if capacity then
    for id, share in each_share(lock) do
      local _, its = read_share(share)
      local token = tonumber(its)
      if token < least and end_of(share) > now() then first_id, first_share, least = id, share, token end
    end
  end
  if not first_id then return { false, false, false, 0, false } end
  return holder_of(lock, first_id, first_share, string.format('%.0f', capacity))
end

-- How many waiters a batch tells of, and this one still does: each takes as long as a lock.
local MOST_TOLD = 500
local left_to_tell = MOST_TOLD

-- Tell all there is to know of a lock: who holds it and who waits, from the ticket `after` on.
-- returns the holders, as read.lua; the living waiters in order, each with its id, owner, capacity
--   (nil: alone) and how long it has waited (ms); and, if there are more, the ticket to go on from
--   | nobody, and `after`: not read, since earlier steps of the batch have left no room for its holders or waiters
function steps.list(lock, queue, after)
  local members = redis.pcall('ZRANGEBYSCORE', queue, '(' .. after, '+inf', 'WITHSCORES', 'LIMIT', 0, left_to_tell + 1)
  local is_damaged = is_foreign(members)
  local has_more = not is_damaged and #members / 2 > left_to_tell
  if has_more and left_to_tell < MOST_TOLD or scanned > MAX_SCANNED then
    left_to_tell = 0
    return { {}, {}, after }
  end
  local fields = redis.pcall('HMGET', lock, 'id', 'owner', 'fence', 'capacity')
  if is_foreign(fields) then fields = {} end
  local id, owner, token, shared = unpack(fields)
  local holders, waiters, alive = {}, {}, {}
  if token and shared then
    local kind, _, _, _, capacity = look(lock)
    if capacity then
      holders = shares_of(lock, capacity)
    elseif kind ~= FREE then
      holders[1] = { '', DAMAGED, false, call('PTTL', lock), false }
    end
  elseif id then
    holders[1] = { id, owner, token, call('PTTL', lock), false }
  elseif call('EXISTS', lock) == 1 then
    holders[1] = { '', false, false, call('PTTL', lock), false }
  end
  if is_damaged then return { holders, { { '', DAMAGED, false, 0 } }, false } end
  local count = math.min(#members / 2, left_to_tell)
  for at = 1, 2 * count, 2 do
    local id, process, terms, owner = parts(members[at])
    if id == '' then
      waiters[#waiters + 1] = { '', DAMAGED, false, 0 }
    elseif alive[process] == nil then alive[process] = note(queue, process) > now() end
    if alive[process] then
      local _, asked = parse(terms)
      local waits = math.max(0, math.floor(now() - tonumber(members[at + 1]) / 1000))
      waiters[#waiters + 1] = { id, owner, asked and string.format('%.0f', asked) or false, waits }
    end
  end
  left_to_tell = left_to_tell - count
  return { holders, waiters, has_more and members[2 * count] }
end
