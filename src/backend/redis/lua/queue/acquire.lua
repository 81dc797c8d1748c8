-- Acquires a lock that is busy or has a queue. If `id` already holds it
-- (after a retry, a lost reply or a lost message), renews it.
--
-- Keys: lock, queue
-- Arguments: id, owner, terms (see queue.lua), wait, and for a poll, delay (ms until the next one).
--   `wait` says what to do if the lock is busy, like `Wait` in src/backend/mod.rs:
--   try            nothing
--   join           join the queue
--   leave          leave the queue, and try one last time
--   poll           poll, as version 2 does
--   poll-in-queue  poll, and also join the queue unless a subscribed waiter is in it
--   poll-ahead     poll, and go ahead of the first waiter if the call began before that one joined.
--                  A further argument, waited, is the time since the call began (ms).
-- Returns: the fencing token | 0 busy | the result of `view`, plus the ticket if the caller is queued |
--   { position } of a queued poller

-- The highest position that is reported to a poller. Counting reads the waiters ahead of it.
local MAX_POSITION = 64

-- Renews a share, with the same rules as `renew`. Returns its token.
local function renew_share(lock, id, owner, ttl, share)
  local expires, token = decode_share(share)
  if now() + ttl > tonumber(expires) then
    write_share(lock, id, owner, ttl, token)
  else
    call('HSET', lock, '=' .. id, share)
  end
  return token
end

-- Records that a process polls, so that it gets barge windows. The record lasts only until its next
-- attempt, because it may poll just briefly, for example after an outage.
local function record_poller(queue, delay)
  local recorded = time_until(queue, 'version-2', VERSION_2_TTL)
  local duration = math.max(recorded, math.min(delay + LIVENESS_TTL, VERSION_2_TTL))
  call('ZADD', queue, -(now() + duration), 'version-2', -delay, 'delay')
end

-- Records the capacity of a waiter that joins, unless the other waiters have requested another one.
local function record_capacity(queue, requested, on_mismatch)
  -- This entry outlives the waiters that wrote it. It only avoids reading the waiters.
  local last = get_meta(queue, 'capacity')
  local existing = last > 0 and last ~= requested + 1 and requested_capacity(queue) or requested
  if check_capacity(requested, existing, on_mismatch) then call('ZADD', queue, -(requested + 1), 'capacity') end
end

-- Returns the ticket for the time at which a call began, if that puts it in front of the first waiter,
-- and that waiter belongs to another process.
local function ticket_ahead(queue, waited)
  local first = waiter_at(queue, 0)
  if not first or select(2, decode_waiter(first)) == PROCESS then return end
  local ticket = 1000 * math.max(now() + 1 - waited, 1)
  if ticket < tonumber(call('ZSCORE', queue, first)) then return ticket end
end

-- Adds a waiter to the queue, at the end unless `ticket` is given. Returns its ticket.
local function enqueue(queue, waiter, ticket)
  ticket = ticket or next_number()
  -- A repeated acquire keeps its position.
  if queue_call('ZADD', queue, 'NX', ticket, waiter) == 0 then ticket = call('ZSCORE', queue, waiter) end
  mark_alive_if_stale(queue)
  return ticket
end

function ops.acquire(lock, queue, id, owner, terms, wait, delay, waited, on_mismatch)
  local ttl, requested = decode_terms(terms)
  local kind, holder, token, queued, capacity = read_state(lock)
  if holder == id then
    renew(lock, id, ttl)
    return grant_reply(lock, token or next_number())
  end
  local share = capacity and share_of(lock, id)
  if share then return grant_reply(lock, renew_share(lock, id, owner, ttl, share)) end

  local waiter = encode_waiter(id, owner, terms)
  if wait == 'leave' then
    -- A lock that has become available goes to the waiters in order, and the caller is still one.
    pcall(grant_if_available, lock, queue, id, kind, queued, capacity)
    dequeue(lock, queue, waiter, (select(5, read_state(lock))))
    return ops.acquire(lock, queue, id, owner, terms, 'try', nil, nil, on_mismatch)
  end

  local matches = requested and check_capacity(requested, capacity or requested, on_mismatch)
  local fits = capacity and matches and has_room(lock, queued, capacity)
  local ahead = wait == 'poll-ahead' and not queue_call('ZSCORE', queue, waiter) and ticket_ahead(queue, waited)
  if fits and (ahead or not waiter_at(queue, 0)) then return take_share(lock, id, owner, ttl) end
  if kind == FREE and requested and call('EXISTS', queue) == 0 then
    return take_or_open_shares(lock, id, owner, ttl, requested)
  end

  local polls = delay ~= nil
  local barges = polls and has_subscribed_waiter(queue)
  local joins = wait == 'join' or (wait == 'poll-in-queue' or ahead) and not barges
  if barges then
    record_poller(queue, delay)
    -- At the front of the queue, a poller would keep `look` from reaching the subscribed waiters.
    if wait ~= 'poll' then call('ZREM', queue, waiter) end
  end
  -- Continue if the lock is free or has room, because the waiters ahead may be dead.
  if not joins and kind ~= FREE and not fits then return 0 end
  if joins and matches then record_capacity(queue, requested, on_mismatch) end
  local ticket = joins and enqueue(queue, waiter, ahead)
  if joins and polls and tonumber(ticket) > get_meta(queue, 'poller') then call('ZADD', queue, -ticket, 'poller') end
  if joins and kind == OURS and not queued then
    queued = 1
    call('HSET', lock, 'queued', queued)
  end
  if joins and kind == FOREIGN then record_version_2(queue) end

  local is_exclusive = kind == OURS and not capacity
  local ok, window_left
  ok, kind, window_left = pcall(grant_if_available, lock, queue, id, kind, queued, capacity)
  if not ok then
    -- A caller that receives an error stops waiting.
    call('ZREM', queue, waiter)
    error(kind, 0)
  end
  if kind == FREE and not joins or kind == WINDOW and barges then
    -- A poller may have an entry, which must not be granted the lock again.
    call('ZREM', queue, waiter)
    return take_ahead(lock, queue, id, owner, ttl, requested)
  end
  local result = view(lock, id, kind, window_left, is_exclusive and holder, token, queued)
  if result[3] == id then return grant_reply(lock, result[4]) end
  if not joins and fits and not waiter_at(queue, 0) and has_room(lock, queued, capacity) then
    return take_share(lock, id, owner, ttl)
  end
  if joins and polls then return { #call('ZRANGEBYSCORE', queue, 0, ticket - 1, 'LIMIT', 0, MAX_POSITION) } end
  if ticket then result[6] = ticket end
  return result
end

-- Like `ops.acquire`, but another capacity makes the lock busy instead of raising an error.
-- Returns: a result of `ops.acquire` | { the other capacity, such a result } if that is not a grant
function ops.acquire_mixed(lock, queue, id, owner, terms, wait, delay, waited)
  local other
  local result = ops.acquire(lock, queue, id, owner, terms, wait, delay, waited, function(capacity) other = capacity end)
  return other and type(result) ~= 'string' and { other, result } or result
end

-- Returns whether ../multi.lua may take the lock, and its token if `id` holds it already. A free lock
-- goes to its waiters first.
function ops.is_available(lock, queue, id)
  local kind, holder, token, queued, capacity = read_state(lock)
  if kind ~= FREE and holder == id then return true, token end
  return grant_if_available(lock, queue, nil, kind, queued, capacity) == FREE
end
