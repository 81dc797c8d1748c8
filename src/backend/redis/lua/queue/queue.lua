-- The queue of one lock: a sorted set, so that all of it expires together.
--
-- A waiter is a member "id process terms owner" whose score is its ticket. Its terms are its ttl
-- and, if it would share the lock, a colon and the capacity. All other members are notes, with
-- minus these values as scores:
-- - the name of a process: the time (ms) until which it is known to be alive
-- - "version-2": the time until which such processes are assumed to compete for the lock
-- - "window": the end of the barge window
-- - "delay": the longest `retryDelay` of those who wait or poll, which those processes may have, too; a barge window is
--   a little longer
-- - "theirs": the time (s) since which the lock has been left to them
-- - "shut": the time before which there is no barge window
-- - "pause": how long the next window was put off because nobody used the last one
-- - "capacity": one more than the capacity that the last waiter asked for who would share the lock
-- - LONG: nothing, see constants.lua

-- Version-2 processes are assumed to compete for this long after one held the lock (ms).
local SEEN = 300000
-- While version-2 processes compete, a barge window opens after every TURNS hand-offs, but not
-- before we have had the lock for half as long again as they had it, or for LONGEST_TURN (ms). If
-- none of them uses a window, that counts as if they had; but the next is put off for PAUSE (ms) at
-- least if they were seen to hold the lock, or for UNSEEN_PAUSE if it is only known that there were
-- some, then for twice as long each time, up to LONGEST_PAUSE.
local TURNS, LONGEST_TURN, PAUSE, UNSEEN_PAUSE, LONGEST_PAUSE = 4, 3000, 100, 1000, 60000
-- The `retryDelay` that version-2 processes are assumed to have until a beat says more: its default
-- (ms).
local DELAY = 50
-- A barge window is made for a `retryDelay` between DELAY and this (ms): callers may have set any,
-- and while the window is open, nobody has the lock.
local LONGEST_DELAY = 1000
-- A process that just tried in vain tries again within this many delays, even if its timer is a
-- little late.
local LATE = 1.25
-- How many waiters one step gives a share to at most, or finds dead or silent. Others of the same process do not count.
local MOST = 64

local FREE, OURS, FOREIGN, WINDOW, SHARED = 0, 1, 2, 3, 4
local DEAD = 'dead'

-- Ask something of the queue. What others have written under its key keeps nobody from the lock: it goes,
-- as the last token would.
local function ask(command, queue, ...)
  local reply = redis.pcall(command, queue, ...)
  if not is_foreign(reply) then return reply end
  -- Without a prefix, a lock may have this name, and somebody relies on it.
  local fields = redis.pcall('HMGET', queue, 'id', 'capacity')
  if fields[1] or fields[2] then error(reply, 0) end
  call('DEL', queue)
  return call(command, queue, ...)
end

local function note(queue, name)
  return -(tonumber(ask('ZSCORE', queue, name)) or 0)
end

-- What is left (ms) until the time in a note, which never was further ahead than `longest`. If it is
-- now, the server's clock was set back, and nothing is left.
local function left_until(queue, name, longest)
  local left = note(queue, name) - now()
  return left > 0 and left <= longest and left or 0
end

-- Who holds the lock. A hash without an expiry is somebody's data, which waiters must not modify: it is
-- FOREIGN, unless `allows_persistent` is set.
-- returns its kind; its id, '' if it is free or shared; and if it is ours the token, the number of
--   hand-offs since a barge window (nil until somebody queues), and the capacity if it is shared
local function look(lock, allows_persistent)
  local fields = redis.pcall('HMGET', lock, 'id', 'fence', 'queued', 'capacity', 'ends')
  if is_foreign(fields) then return FOREIGN, '' end
  local id, fence, queued, capacity, ends = unpack(fields)
  -- Without a token and a holder, it is somebody's data, in which a field may have any name.
  local is_held = id
  if fence and not allows_persistent and call('PTTL', lock) == -1 then return FOREIGN, id or '' end
  if fence and capacity then
    is_held = forget_ended(lock, ends)
    if is_held == false then return FREE, '' end
  end
  if fence and is_held then return OURS, id or '', fence, tonumber(queued), tonumber(capacity) end
  if id or call('EXISTS', lock) == 1 then return FOREIGN, id or '' end
  return FREE, ''
end

-- Note that the process of this batch is alive, and keep the queue for it.
local function keep(queue)
  if ask('ZADD', queue, -(now() + ALIVE), PROCESS, -1, LONG) > 0 then
    -- It is new here: forget the times that are over, such as those of dead processes. Notes that
    -- are not times in milliseconds are smaller than 1e12.
    call('ZREMRANGEBYSCORE', queue, '(' .. -now(), '(-1e12')
  end
  call('PEXPIRE', queue, KEPT)
end

-- The same for a process that has just joined the queue, unless that is known already.
local function keep_for_a_while(queue)
  local left = note(queue, PROCESS) - now()
  if left <= ALIVE - RECENT or left > ALIVE then keep(queue) end
end

local function member(id, owner, terms)
  return id .. ' ' .. PROCESS .. ' ' .. terms .. ' ' .. owner
end

local function parts(waiter)
  local id, process, terms, owner = string.match(waiter, '^(%S+) (%S+) (%S+) (.*)$')
  if id then return id, process, terms, owner end
  -- What others have put into the queue has no process that lives.
  return '', '', '0', ''
end

local function first(queue, after)
  return ask('ZRANGEBYSCORE', queue, 0, '+inf', 'LIMIT', after, 1)[1]
end

-- The first waiter after `passed` others whose process is not one of the `silent`, and how many are
-- before it. Those on the way whose process is silent because it is DEAD leave the queue.
local function first_heard(queue, passed, silent)
  local count = next(silent) and MOST or 1
  while true do
    local waiters = ask('ZRANGEBYSCORE', queue, 0, '+inf', 'LIMIT', passed, count)
    for _, waiter in ipairs(waiters) do
      local _, process = parts(waiter)
      if not silent[process] then return waiter, passed end
      if silent[process] == DEAD then call('ZREM', queue, waiter) else passed = passed + 1 end
    end
    if #waiters < count then return nil, passed end
    -- Redis goes through all that are passed each time.
    count = 2 * count
  end
end

-- The capacity that the first living shared waiter asked for; nil if there is none.
local function capacity_asked(queue)
  for _, waiter in ipairs(call('ZRANGEBYSCORE', queue, 0, '+inf')) do
    local _, process, terms = parts(waiter)
    local _, asked = parse(terms)
    if asked and (process == PROCESS or note(queue, process) > now()) then return asked end
  end
end

-- Send a process news that it would find out later, so a refusal does not end the step.
-- returns how many hear it
local function tell(process, message)
  local heard = redis.pcall('PUBLISH', 'dist-lock:process:' .. process, message)
  return type(heard) == 'table' and 0 or heard
end

-- Send a process a grant, of which it has to hear. Replicas do not pass the message on. A process whose subscription
-- is still at the former primary is not counted, so the lock goes to somebody else, and it must not hear otherwise.
-- returns how many hear it | the refusal
local function tell_here(process, message)
  redis.set_repl(redis.REPL_NONE)
  local heard = redis.pcall('PUBLISH', 'dist-lock:process:' .. process, message)
  redis.set_repl(redis.REPL_ALL)
  return heard
end

-- Tell the process of the first waiter after `passed` others to beat now, or ours if that one is
-- dead or silent.
local function tell_first(lock, queue, passed)
  local waiter = first(queue, passed)
  if not waiter then return end
  local _, process = parts(waiter)
  local alive = note(queue, process) > now()
  if not alive or tell(process, 'look ' .. lock) == 0 then tell(PROCESS, 'look ' .. lock) end
end

-- Grant a waiter the lock, or another share of it if it is `shared`. `here`: the waiter learns of
-- it from our answer, so it gets its whole ttl and no message.
-- returns whether the waiter hears of it
local function grant(lock, queued, shared, waiter, token, here)
  local id, process, terms, owner = parts(waiter)
  local ttl, capacity = parse(terms)
  if not here then ttl = math.min(ttl, OFFER) end
  if shared then
    add_share(lock, id, owner, ttl, token)
  elseif capacity then
    call('DEL', lock)
    open_shares(lock, id, owner, ttl, token, capacity, queued)
  else
    call('HSET', lock, 'id', id, 'owner', owner, 'fence', token, 'queued', queued)
    let_end(lock, ttl)
  end
  if here then return true end
  local message = string.format('granted %s %s %.0f ', id, token, now()) .. lock
  -- If this process may not publish, the grant stands: the waiter finds it with its next heartbeat.
  if tell_here(process, message) ~= 0 then return true end
  if shared then call('HDEL', lock, '=' .. id) else call('DEL', lock) end
  return false
end

-- Grant the lock to the first waiters whose processes are alive and hear of it. It is free or, if
-- `capacity` is given, shared. Waiters of this process that `knows` accepts need no message. Dead
-- waiters leave the queue; once one is silent, all of its process are passed over. A grant is written
-- down before anybody is told, because writing may be refused. What is too much for one step is left
-- to the next beat, which is due at once if the next waiter lives.
-- returns whether anybody was granted the lock, and the ids and tokens of those that need no
--   message
local function promote(lock, queue, queued, capacity, knows)
  local passed, silent, unheard, granted, handed = 0, {}, 0, false, {}
  for turn = 1, MOST do
    local waiter
    waiter, passed = first_heard(queue, passed, silent)
    if not waiter then break end
    local id, process, terms = parts(waiter)
    local _, asked = parse(terms)
    local here = process == PROCESS
    local left = here and ALIVE or note(queue, process) - now()
    if left <= 0 then
      call('ZREM', queue, waiter, process)
      silent[process] = DEAD
    elseif left > 2 * ALIVE then
      -- The server's clock was set back. If the process lives, it says so within a second.
      silent[process] = true
    elseif capacity and not (asked == capacity and has_room(lock, true, capacity)) then
      break
    else
      local token = next_number()
      here = here and knows(id)
      local done, heard = pcall(grant, lock, queued, capacity, waiter, token, here)
      if not done and not granted then error(heard, 0) end
      if not done then break end
      if heard then
        -- It relies on the lock now, so no error may take that back.
        redis.pcall('ZREM', queue, waiter)
        if here then
          handed[#handed + 1], handed[#handed + 2] = id, token
        end
        granted, capacity = true, asked
        if not asked then break end
      else
        unheard = unheard + 1
        -- Another waiter of our own process may learn of its grant without a message.
        if process == PROCESS then passed = passed + 1 else silent[process] = true end
      end
    end
    -- The next beat goes on, unless all were silent: then it would find the same.
    if turn == MOST and unheard < MOST then tell_first(lock, queue, passed) end
  end
  return granted, handed
end

-- Take a lock that is free, or the first share of it.
-- returns the token
local function take_or_share(lock, id, owner, ttl, asked)
  if not asked then return take(lock, id, owner, ttl) end
  local token = next_number()
  open_shares(lock, id, owner, ttl, token, asked, cannot_publish and 0)
  return token
end

-- Take another share of a lock that has room.
-- returns the token
local function take_share(lock, id, owner, ttl)
  local token = next_number()
  add_share(lock, id, owner, ttl, token)
  if cannot_publish and call('EXISTS', lock) == 1 then call('HSET', lock, 'queued', 0) end
  return token
end

local function knows_all()
  return true
end

-- Version-2 processes are told nothing, so those that compete need a moment in which the lock is
-- free. The same goes for processes that may not use the queue, see classic/acquire.lua.
-- returns the length of a barge window (ms), nil if there is to be none now
local function window(lock, queue)
  local competes = met_version_2 or note(queue, 'version-2') > now() or call('HGET', lock, 'polled')
  if not competes then return end
  if left_until(queue, 'shut', LONGEST_PAUSE) > 0 then return end
  local delay = math.min(note(queue, 'delay'), LONGEST_DELAY)
  -- If none was seen, there may be none left: then a window is longer only after windows that nobody used.
  if note(queue, 'version-2') <= now() then delay = math.min(delay, note(queue, 'pause') / 16) end
  return LATE * math.max(delay, DELAY)
end

-- Delete the queue if nobody waits any more, unless it has to remember that version 2 did not use
-- its window.
local function tidy(queue)
  if not first(queue, 0) and left_until(queue, 'shut', LONGEST_PAUSE) == 0 then call('DEL', queue) end
end

-- Take a waiter out of the queue.
local function leave(lock, queue, waiter, capacity)
  if ask('ZREM', queue, waiter) == 0 then return end
  tidy(queue)
  -- Waiters behind it may now be able to share the lock with its holders.
  if capacity then tell_first(lock, queue, 0) end
end

-- Give a lock that was released to the first waiters, unless it is the turn of version-2 processes.
-- returns the ids and tokens of waiters of this process that got it, nil if nobody did
local function give(lock, queue, queued)
  if queued >= TURNS then
    queued = 0
    local length = first(queue, 0) and window(lock, queue)
    if length then
      call('DEL', lock)
      call('ZADD', queue, -(now() + length), 'window', -now() / 1000, 'theirs')
      tell_first(lock, queue, 0)
      return {}
    end
  end
  local granted, handed = promote(lock, queue, queued + 1, nil, knows_all)
  return granted and handed
end

-- The same, but free the lock if nobody gets it.
local function hand_on(lock, queue, queued)
  local done, handed = pcall(give, lock, queue, queued)
  if done and handed then return handed end
  -- A server that is full refuses the grant, but not the release, which no error may deny from here on.
  call('DEL', lock)
  pcall(tidy, queue)
  return {}
end

-- The answer of a step that has released a lock.
local function released(handed)
  return handed[1] and handed or 1
end

-- Hand the lock on if it is free although somebody waits, except in a barge window, or if it has
-- room for another share. The caller, `id`, learns from the answer what it was granted; all others
-- are told by message, even those of its process.
-- returns the kind of holder after that, and what is left of a barge window
local function mend(lock, queue, id, kind, queued, capacity)
  if kind == OURS and capacity and queued and has_room(lock, true, capacity) then
    promote(lock, queue, queued, capacity, function(other) return other == id end)
  end
  if kind ~= FREE then return kind end
  local left = left_until(queue, 'window', LATE * LONGEST_DELAY)
  if left > 0 then return WINDOW, left end
  local since = 1000 * note(queue, 'theirs')
  if since > 0 then
    -- We get it for longer than they had it, since handing on takes longer than trying again at
    -- once. But a single long job is no reason to shut out all others.
    local pause = math.min(1.5 * (now() - since), LONGEST_TURN)
    if note(queue, 'window') > 0 then
      local least = note(queue, 'version-2') > now() and PAUSE or UNSEEN_PAUSE
      pause = math.min(math.max(pause, 2 * note(queue, 'pause'), least), LONGEST_PAUSE)
      call('ZADD', queue, -pause, 'pause')
    end
    call('ZREM', queue, 'window', 'theirs')
    call('ZADD', queue, -(now() + pause), 'shut')
  end
  local granted = promote(lock, queue, 1, nil, function(other) return other == id end)
  return granted and OURS or FREE
end

-- What the process of `id` is told: the kind of holder, its time left, its id and token, and the
-- time. If the lock is shared, this is about its own share, or else about when the next share may
-- end. `holder` and `token` are those of an exclusive holder, if known.
local function view(lock, id, kind, left, holder, token, queued)
  if kind ~= OURS then return { kind, left or call('PTTL', lock), '', '0', now() } end
  local _, capacity
  if not holder then _, holder, token, queued, capacity = look(lock) end
  local share = capacity and share_of(lock, id)
  if share then
    local over
    over, token = read_share(share)
    return { OURS, over - now(), id, token, now() }
  end
  if queued == 0 and holder ~= id then return { FOREIGN, call('PTTL', lock), '', '0', now() } end
  if not capacity then return { OURS, call('PTTL', lock), holder, token, now() } end
  return { SHARED, call('HGET', lock, 'ends') - now(), '', '0', now() }
end

-- Take the lock ahead of those in the queue.
-- returns the token
local function take_ahead(lock, queue, id, owner, ttl, asked)
  local token = take_or_share(lock, id, owner, ttl, asked)
  if first(queue, 0) then
    if call('EXISTS', lock) == 1 then call('HSET', lock, 'queued', cannot_publish and 0 or 1) end
    -- A window for a long `retryDelay` takes time from those who queue, who get it back.
    local since = 1000 * note(queue, 'theirs')
    local late = since > 0 and now() - since - LATE * DELAY or 0
    if late > 0 then call('ZADD', queue, -(now() + math.min(1.5 * late, LONGEST_TURN)), 'shut') end
    call('ZREM', queue, 'window', 'theirs', 'pause')
  end
  return token
end

-- Note that a version-2 process holds the lock.
local function note_version_2(queue)
  call('ZADD', queue, -(now() + SEEN), 'version-2')
  call('ZADD', queue, 'NX', -now() / 1000, 'theirs')
  call('ZREM', queue, 'window', 'shut', 'pause')
end
