-- The queue of one lock, and the handoff to its waiters.
--
-- The queue is a single sorted set, so that all of it expires together. A waiter is the member
-- "id process terms owner", with its ticket as the score. The terms are "ttl", or "ttl:capacity" for
-- a shared lock. All other members are metadata, and their scores are the negated values:
--   <process>  the time (ms) until which that process counts as alive
--   version-2  the time until which pollers, such as version 2, are assumed to compete for the lock
--   window     the end of the current barge window
--   delay      the longest `retryDelay` of any waiter or poller. Version 2 processes may use the same,
--              so a barge window is slightly longer.
--   theirs     the time (s) since which the lock has been left to pollers
--   shut       the time before which no barge window opens
--   pause      the backoff after the last unused barge window
--   capacity   1 + the capacity that the latest shared waiter requested
--   poller     the ticket of the latest poller that joined
--   <PADDING>  no value; see ../constants.lua
--
-- Pollers receive no messages, and would starve if every release were a handoff. A barge window is a
-- short time in which the lock is left free for them. While no subscribed waiter is queued, a poller may
-- join the queue instead, and leaves the windows to those that cannot join.

-- Version 2 processes are assumed to compete for this long after one of them held the lock (ms).
local VERSION_2_TTL = 300000
-- While only pollers are queued, barge windows open at least this many window lengths apart.
local WINDOW_SPACING = 4
-- Between two windows, the queue keeps the lock 1.5 times as long as the pollers had it, up to this
-- limit (ms). An unused window counts as time that they had it.
local MAX_QUEUE_TURN = 3000
-- Each unused window doubles the delay of the next one (ms). The minimum is higher if no poller was
-- seen on this lock, and it is only known that version 2 has used the server.
local MIN_WINDOW_BACKOFF, MIN_UNSEEN_WINDOW_BACKOFF, MAX_WINDOW_BACKOFF = 100, 1000, 60000
-- The default `retryDelay` of version 2, which is assumed until a heartbeat reports a longer one (ms).
local DEFAULT_RETRY_DELAY = 50
-- The longest `retryDelay` that a barge window covers (ms). Callers may set any value, and the lock is
-- idle while the window is open.
local MAX_RETRY_DELAY = 1000
-- The length of a barge window, in retry delays. The excess allows for late timers.
local WINDOW_FACTOR = 1.25
-- The maximum number of waiters that one operation grants a share to, skips, or finds dead or unreachable.
-- Further waiters of a dead or unreachable process do not count.
local MAX_PROMOTIONS = 64
-- The number of waiters that a caller's capacity is compared with. A mismatch further back is safe:
-- `promote` never lets different capacities hold the lock together.
local MAX_CAPACITY_CHECKS = 64

local DEAD = 'dead'

-- Runs a command on the queue. A value of another type under the queue's key must not block the lock,
-- so it is deleted, just as a corrupt fencing counter is overwritten.
local function queue_call(command, queue, ...)
  local reply = redis.pcall(command, queue, ...)
  if not is_wrong_type(reply) then return reply end
  -- With an empty prefix, the key may be a lock that its holder relies on.
  local fields = redis.pcall('HMGET', queue, 'id', 'capacity')
  if fields[1] or fields[2] then error(reply, 0) end
  call('DEL', queue)
  return call(command, queue, ...)
end

-- Returns the value of a metadata member, or 0 if it is missing.
local function get_meta(queue, name)
  return -(tonumber(queue_call('ZSCORE', queue, name)) or 0)
end

-- Returns the time (ms) until the deadline in a metadata member. No deadline is written more than `max`
-- ahead. A later one means that the clock went backwards, and counts as expired.
local function time_until(queue, name, max)
  local remaining = get_meta(queue, name) - now()
  return remaining > 0 and remaining <= max and remaining or 0
end

-- Records that the calling process is alive, and refreshes the TTL of the queue.
local function mark_alive(queue)
  if queue_call('ZADD', queue, -(now() + LIVENESS_TTL), PROCESS, -1, PADDING) > 0 then
    -- The process is new to this queue. Remove expired deadlines, such as those of dead processes.
    -- Metadata that is not a time in milliseconds is below 1e12.
    call('ZREMRANGEBYSCORE', queue, '(' .. -now(), '(-1e12')
  end
  call('PEXPIRE', queue, QUEUE_TTL)
end

-- Calls `mark_alive`, unless the liveness entry of this process is recent.
local function mark_alive_if_stale(queue)
  local remaining = get_meta(queue, PROCESS) - now()
  if remaining <= LIVENESS_TTL - LIVENESS_SLACK or remaining > LIVENESS_TTL then mark_alive(queue) end
end

local function encode_waiter(id, owner, terms)
  return id .. ' ' .. PROCESS .. ' ' .. terms .. ' ' .. owner
end

-- Returns the id, the process, the terms and the owner of a waiter.
local function decode_waiter(waiter)
  local id, process, terms, owner = string.match(waiter, '^(%S+) (%S+) (%S+) (.*)$')
  if id then return id, process, terms, owner end
  -- A malformed member is treated as a waiter of a dead process.
  return '', '', '0', ''
end

-- Returns the waiter at a zero-based position, or nil.
local function waiter_at(queue, position)
  return queue_call('ZRANGEBYSCORE', queue, 0, '+inf', 'LIMIT', position, 1)[1]
end

-- Returns whether a subscribed waiter is queued. No poller joins behind one.
local function has_subscribed_waiter(queue)
  return call('ZRANGEBYSCORE', queue, get_meta(queue, 'poller') + 1, '+inf', 'LIMIT', 0, 1)[1] ~= nil
end

-- Returns whether a queued waiter joined as a poller.
local function is_poller(queue, waiter)
  return tonumber(call('ZSCORE', queue, waiter)) <= get_meta(queue, 'poller')
end

-- Returns the first waiter from `position` on whose process is not in `unreachable`, and its position.
-- Removes the waiters of DEAD processes on the way.
local function first_reachable(queue, position, unreachable)
  local count = next(unreachable) and MAX_PROMOTIONS or 1
  while true do
    local waiters = queue_call('ZRANGEBYSCORE', queue, 0, '+inf', 'LIMIT', position, count)
    for _, waiter in ipairs(waiters) do
      local _, process = decode_waiter(waiter)
      if not unreachable[process] then return waiter, position end
      if unreachable[process] == DEAD then call('ZREM', queue, waiter) else position = position + 1 end
    end
    if #waiters < count then return nil, position end
    -- Redis walks over all skipped members for each page, so the pages grow.
    count = 2 * count
  end
end

-- Returns the capacity that the first live shared waiter requested, or nil if none is near the front.
local function requested_capacity(queue)
  for _, waiter in ipairs(call('ZRANGEBYSCORE', queue, 0, '+inf', 'LIMIT', 0, MAX_CAPACITY_CHECKS)) do
    local _, process, terms = decode_waiter(waiter)
    local _, requested = decode_terms(terms)
    if requested and (process == PROCESS or get_meta(queue, process) > now()) then return requested end
  end
end

-- Publishes a message, and returns the number of receivers. Errors are ignored, because the process
-- would discover the change later anyway.
local function publish(process, message)
  local receivers = redis.pcall('PUBLISH', CHANNEL_PREFIX .. process, message)
  return type(receivers) == 'table' and 0 or receivers
end

-- Publishes a grant on this server only. A process that still listens on a former primary is not
-- counted as a receiver, so the lock goes to another waiter. That process must not receive the grant
-- through replication.
-- Returns the number of receivers, or the error.
local function publish_unreplicated(process, message)
  redis.set_repl(redis.REPL_NONE)
  local receivers = redis.pcall('PUBLISH', CHANNEL_PREFIX .. process, message)
  redis.set_repl(redis.REPL_ALL)
  return receivers
end

-- Notifies a holder that its lock was revoked.
local function publish_lost(id, token)
  publish(string.sub(id, 1, PROCESS_LENGTH), 'lost ' .. id .. ' ' .. token)
end

-- Requests an immediate heartbeat from the process of the waiter at `position`. If that process is
-- dead or unreachable, requests it from the calling process.
local function notify_first(lock, queue, position)
  local waiter = waiter_at(queue, position)
  if not waiter then return end
  local _, process = decode_waiter(waiter)
  local is_alive = get_meta(queue, process) > now()
  if not is_alive or publish(process, 'look ' .. lock) == 0 then publish(PROCESS, 'look ' .. lock) end
end

-- Grants a waiter the lock, or another share if it `is_shared`. A grant that is `in_reply` reaches the
-- waiter in this script's reply, so it has the full TTL and needs no message.
-- Returns false if a waiter that does not poll missed the message, and the grant was rolled back.
local function grant(lock, queue, queued, is_shared, waiter, token, in_reply)
  local id, process, terms, owner = decode_waiter(waiter)
  local ttl, capacity = decode_terms(terms)
  if not in_reply then ttl = math.min(ttl, PROVISIONAL_TTL) end
  -- The waiter may be unable to publish too, so those behind it must keep polling.
  if cannot_publish then queued = 0 end
  if is_shared then
    write_share(lock, id, owner, ttl, token, true)
  elseif capacity then
    call('DEL', lock)
    open_shares(lock, id, owner, ttl, token, capacity, queued)
  else
    call('HSET', lock, 'id', id, 'owner', owner, 'fence', token, 'queued', queued)
    expire_or_delete(lock, ttl)
  end
  if in_reply then return true end
  local message = string.format('granted %s %s %.0f ', id, token, now()) .. lock
  -- If this process may not publish, the grant stands: the waiter's next heartbeat or poll finds it.
  if publish_unreplicated(process, message) ~= 0 then return true end
  -- A poller needs no message. It may be unable to publish, so those behind it must keep polling.
  if is_poller(queue, waiter) and call('EXISTS', lock) == 1 then
    call('HSET', lock, 'queued', 0)
    return true
  end
  if is_shared then call('HDEL', lock, '=' .. id) else call('DEL', lock) end
  return false
end

-- Grants the lock to the first waiters whose processes are alive and reachable. The lock must be free
-- or, if `capacity` is given, shared. `gets_reply` selects the local waiters that need no message.
--
-- A turn that opens on a free lock skips shared waiters with another capacity, but no exclusive waiter.
-- The skipped waiters are then first, so they stop further grants and open the next turn.
--
-- Dead waiters are removed. If a process is unreachable, all of its waiters are skipped. A grant is
-- written before it is published, because the write may fail. Work beyond MAX_PROMOTIONS is left to
-- the next heartbeat, which is requested at once if the next waiter is alive.
-- Returns whether any waiter was granted the lock, and { id, token, ... } of the grants in the reply.
local function promote(lock, queue, queued, capacity, gets_reply)
  local position, unreachable, undelivered, has_granted, local_grants = 0, {}, 0, false, {}
  local opens_turn = not capacity
  for attempt = 1, MAX_PROMOTIONS do
    local waiter
    waiter, position = first_reachable(queue, position, unreachable)
    if not waiter then break end
    local id, process, terms = decode_waiter(waiter)
    local _, requested = decode_terms(terms)
    local is_local = process == PROCESS
    local alive_for = is_local and LIVENESS_TTL or get_meta(queue, process) - now()
    if alive_for <= 0 then
      call('ZREM', queue, waiter, process)
      unreachable[process] = DEAD
    elseif alive_for > 2 * LIVENESS_TTL then
      -- The clock went backwards. If the process is alive, it sends a heartbeat within a second.
      unreachable[process] = true
    elseif capacity and not (requested and has_room(lock, true, capacity)) then
      break
    elseif capacity and requested ~= capacity then
      if not opens_turn then break end
      position = position + 1
    else
      local token = next_number()
      local in_reply = is_local and gets_reply(id)
      local ok, result = pcall(grant, lock, queue, queued, capacity, waiter, token, in_reply)
      if not ok and not has_granted then error(result, 0) end
      if not ok then break end
      if result then
        -- The waiter now relies on the lock, so no error may abort the operation.
        redis.pcall('ZREM', queue, waiter)
        if in_reply then
          local_grants[#local_grants + 1], local_grants[#local_grants + 2] = id, token
        end
        has_granted, capacity = true, requested
        if not requested then break end
      else
        undelivered = undelivered + 1
        -- Another local waiter may still get its grant in the reply.
        if is_local then position = position + 1 else unreachable[process] = true end
      end
    end
    -- If no grant was delivered, another heartbeat would only repeat the same attempts.
    if attempt == MAX_PROMOTIONS and undelivered < MAX_PROMOTIONS then notify_first(lock, queue, position) end
  end
  return has_granted, local_grants
end

-- The `gets_reply` of a release, whose reply can carry grants for all local waiters.
local function any_id()
  return true
end

-- Returns the length (ms) of the barge window to open now, or nil for none. Windows serve version 2,
-- and processes that may not access the queue (see ../classic/acquire.lua).
local function barge_window(lock, queue)
  local has_pollers = has_version_2 or get_meta(queue, 'version-2') > now() or call('HGET', lock, 'polled')
  if not has_pollers then return end
  if time_until(queue, 'shut', MAX_WINDOW_BACKOFF) > 0 then return end
  local delay = math.min(get_meta(queue, 'delay'), MAX_RETRY_DELAY)
  -- If no poller was seen, there may be none left. The window then grows only after unused windows.
  if get_meta(queue, 'version-2') <= now() then delay = math.min(delay, get_meta(queue, 'pause') / 16) end
  return WINDOW_FACTOR * math.max(delay, DEFAULT_RETRY_DELAY)
end

-- Deletes a queue without waiters, unless it stores the backoff after an unused barge window.
local function delete_if_empty(queue)
  if not waiter_at(queue, 0) and time_until(queue, 'shut', MAX_WINDOW_BACKOFF) == 0 then call('DEL', queue) end
end

-- Removes a waiter from the queue. `capacity` is that of the lock, if it is shared.
local function dequeue(lock, queue, waiter, capacity)
  if queue_call('ZREM', queue, waiter) == 0 then return end
  delete_if_empty(queue)
  -- The waiters behind it may now be able to share the lock with its holders.
  if capacity then notify_first(lock, queue, 0) end
end

-- Grants a released lock to the first waiters, or opens a barge window if one is due.
-- Returns { id, token, ... } of the local grants, or false if it did neither.
local function try_hand_off(lock, queue, queued)
  -- Handoffs between pollers keep `queued` at 0, so time spaces their windows.
  local is_among_pollers = (cannot_publish or queued == 0) and not has_subscribed_waiter(queue)
  if queued >= HANDOFFS_PER_WINDOW or is_among_pollers then
    queued = 0
    local length = waiter_at(queue, 0) and barge_window(lock, queue)
    if length then
      call('DEL', lock)
      call('ZADD', queue, -(now() + length), 'window', -now() / 1000, 'theirs')
      if is_among_pollers then call('ZADD', queue, -(now() + WINDOW_SPACING * length), 'shut') end
      notify_first(lock, queue, 0)
      return {}
    end
  end
  local has_granted, local_grants = promote(lock, queue, queued + 1, nil, any_id)
  return has_granted and local_grants
end

-- Hands a released lock off, or deletes it if no waiter gets it. Returns the local grants.
local function hand_off(lock, queue, queued)
  local ok, local_grants = pcall(try_hand_off, lock, queue, queued)
  if ok and local_grants then return local_grants end
  -- A server at maxmemory rejects the grant, but not DEL. After DEL, no error may fail the release.
  call('DEL', lock)
  pcall(delete_if_empty, queue)
  return {}
end

-- Returns the result of a successful release.
local function release_reply(local_grants)
  return local_grants[1] and local_grants or 1
end

-- Ends the turn of the pollers, if they had one, and sets the earliest time of the next barge window.
local function end_poller_turn(queue)
  local since = 1000 * get_meta(queue, 'theirs')
  if since <= 0 then return end
  -- The queue gets a longer turn, because a handoff is slower than a poller's immediate retry. The
  -- limit keeps one long job from locking out all other pollers.
  local pause = math.min(1.5 * (now() - since), MAX_QUEUE_TURN)
  if get_meta(queue, 'window') > 0 then
    local min = get_meta(queue, 'version-2') > now() and MIN_WINDOW_BACKOFF or MIN_UNSEEN_WINDOW_BACKOFF
    pause = math.min(math.max(pause, 2 * get_meta(queue, 'pause'), min), MAX_WINDOW_BACKOFF)
    call('ZADD', queue, -pause, 'pause')
  end
  call('ZREM', queue, 'window', 'theirs')
  call('ZADD', queue, -(now() + pause), 'shut')
end

-- Grants the lock to waiters if it has room for another share, or is free outside a barge window. The
-- caller, `id`, gets its grant in the reply. All other waiters get a message, even local ones.
-- Returns the resulting kind of holder and, for WINDOW, the rest of the window (ms).
local function grant_if_available(lock, queue, id, kind, queued, capacity)
  if kind == OURS and capacity and queued and has_room(lock, true, capacity) then
    promote(lock, queue, queued, capacity, function(other) return other == id end)
  end
  if kind ~= FREE then return kind end
  local window_left = time_until(queue, 'window', WINDOW_FACTOR * MAX_RETRY_DELAY)
  if window_left > 0 then return WINDOW, window_left end
  end_poller_turn(queue)
  local has_granted = promote(lock, queue, 1, nil, function(other) return other == id end)
  return has_granted and OURS or FREE
end

-- Returns the lock as the waiter `id` sees it: { kind, remaining time, holder id, token, server time }.
-- For a shared lock, this describes the waiter's own share, or else the next time that one may expire.
-- `holder`, `token` and `queued` belong to an exclusive holder. If `holder` is false, they are read.
local function view(lock, id, kind, window_left, holder, token, queued)
  if kind ~= OURS then return { kind, window_left or call('PTTL', lock), '', '0', now() } end
  local _, capacity
  if not holder then _, holder, token, queued, capacity = read_state(lock) end
  local share = capacity and share_of(lock, id)
  if share then
    local expires, share_token = decode_share(share)
    return { OURS, expires - now(), id, share_token, now() }
  end
  -- The holder cannot publish its handoff, so the waiter must poll, as it does behind version 2.
  if queued == 0 and holder ~= id then return { FOREIGN, call('PTTL', lock), '', '0', now() } end
  if not capacity then return { OURS, call('PTTL', lock), holder, token, now() } end
  return { SHARED, call('HGET', lock, 'ends') - now(), '', '0', now() }
end

-- Takes a free lock ahead of the waiters. Returns the token.
local function take_ahead(lock, queue, id, owner, ttl, capacity)
  local token = take_or_open_shares(lock, id, owner, ttl, capacity)
  if waiter_at(queue, 0) then
    if call('EXISTS', lock) == 1 then call('HSET', lock, 'queued', cannot_publish and 0 or 1) end
    -- A window for a long `retryDelay` costs the waiters time, so the next window opens later.
    local since = 1000 * get_meta(queue, 'theirs')
    local excess = since > 0 and now() - since - WINDOW_FACTOR * DEFAULT_RETRY_DELAY or 0
    if excess > 0 then call('ZADD', queue, -(now() + math.min(1.5 * excess, MAX_QUEUE_TURN)), 'shut') end
    call('ZREM', queue, 'window', 'theirs', 'pause')
  end
  return token
end

-- Records that a version 2 process holds the lock.
local function record_version_2(queue)
  call('ZADD', queue, -(now() + VERSION_2_TTL), 'version-2')
  call('ZADD', queue, 'NX', -now() / 1000, 'theirs')
  call('ZREM', queue, 'window', 'shut', 'pause')
end
