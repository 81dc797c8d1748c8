-- Acquire a lock that is taken, has a queue, or is to be shared. If we hold it already (a repeated
-- call, a lost reply or message), renew it. Otherwise take it if it is our turn, or join the queue
-- if we wait: `wait` is 1 for that, and more if we try again after that time (ms), as version 2 does. It is -1 if we
-- have waited and go now.
-- returns the token: ours | 0 taken | what we wait for: see view, and our ticket if we are in the
--   queue
function steps.acquire(lock, queue, id, owner, terms, wait)
  local ttl, asked = parse(terms)
  local kind, holder, token, queued, capacity = look(lock)
  if holder == id then
    renew(lock, id, ttl)
    return token or next_number()
  end
  local room, ticket
  local share = capacity and share_of(lock, id)
  if share then
    local over, its = read_share(share)
    -- As in `renew`.
    if now() + ttl > tonumber(over) then write_share(lock, id, owner, ttl, its) else call('HSET', lock, '=' .. id, share) end
    return its
  end
  if wait == '-1' then
    -- What has become free goes to those who waited, in their order, and we are one of them.
    pcall(mend, lock, queue, id, kind, queued, capacity)
    leave(lock, queue, member(id, owner, terms), select(5, look(lock)))
    return steps.acquire(lock, queue, id, owner, terms, '0')
  end
  if capacity then
    if asked then must_agree(asked, capacity) end
    room = asked and has_room(lock, queued, capacity)
    if room and not first(queue, 0) then
      return take_share(lock, id, owner, ttl)
    end
  end
  if kind == FREE and asked and call('EXISTS', queue) == 0 then
    return take_or_share(lock, id, owner, ttl, asked)
  end
  local waits, polls = wait == '1', wait ~= '0' and wait ~= '1'
  if polls and first(queue, 0) then
    -- Until its next try: it may poll only for a moment, as after an outage.
    local lasts = math.max(left_until(queue, 'version-2', SEEN), math.min(wait + ALIVE, SEEN))
    call('ZADD', queue, -(now() + lasts), 'version-2', -wait, 'delay')
  end
  -- Go on if the lock is free or has room: those ahead of us in the queue may be dead.
  if not waits and kind ~= FREE and not room then return 0 end
  if waits then
    if asked then
      -- The note outlives those who asked, and only spares a look at all waiters.
      local last = note(queue, 'capacity')
      if last > 0 and last ~= asked + 1 then must_agree(asked, capacity_asked(queue) or asked) end
      call('ZADD', queue, -(asked + 1), 'capacity')
    end
    local waiter = member(id, owner, terms)
    ticket = next_number()
    -- A waiter that asks again keeps its place.
    if ask('ZADD', queue, 'NX', ticket, waiter) == 0 then ticket = call('ZSCORE', queue, waiter) end
    keep_for_a_while(queue)
    if kind == OURS and not queued then
      queued = 1
      call('HSET', lock, 'queued', queued)
    end
    if kind == FOREIGN then note_version_2(queue) end
  end
  local alone = kind == OURS and not capacity
  local done, left
  done, kind, left = pcall(mend, lock, queue, id, kind, queued, capacity)
  if not done then
    -- Who is told that this failed does not wait.
    call('ZREM', queue, member(id, owner, terms))
    error(kind, 0)
  end
  if kind == FREE and not waits or kind == WINDOW and polls then
    -- A waiter that messages no longer reach polls, and must not be handed the lock that it has.
    call('ZREM', queue, member(id, owner, terms))
    return take_ahead(lock, queue, id, owner, ttl, asked)
  end
  local seen = view(lock, id, kind, left, alone and holder, token, queued)
  if seen[3] == id then return seen[4] end
  if not waits and room and not first(queue, 0) and has_room(lock, queued, capacity) then
    return take_share(lock, id, owner, ttl)
  end
  if ticket then seen[6] = ticket end
  return seen
end
