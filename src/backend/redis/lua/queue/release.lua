-- Tell the process that got this lock that another one releases it.
function steps.tell_of_release(lock, id)
  -- Version 2 has no tokens, and is told nothing.
  local token = call('HGET', lock, 'fence')
  if not token then return end
  -- A server that refuses this does not release the lock either.
  call('HDEL', lock, 'fence')
  steps.tell_lost(id, token)
end

-- Release our lock, for which somebody waits.
-- returns 1 released | ids and tokens of waiters of our process that have it now
function steps.release(lock, queue, queued)
  return released(hand_on(lock, queue, queued))
end

-- Release our share of a lock.
-- returns 0 not held by us | as release
function steps.release_share(lock, queue, id)
  local _, _, _, queued, capacity = look(lock, true)
  local share = capacity and share_of(lock, id)
  if not share then return 0 end
  call('HDEL', lock, '=' .. id)
  if string.sub(id, 1, 13) ~= PROCESS then
    local _, its = read_share(share)
    steps.tell_lost(id, its)
  end
  if count_shares(lock, queued) == 0 then
    call('DEL', lock)
    return queued and released(hand_on(lock, queue, queued)) or 1
  end
  if not queued or capacity == 0 then return 1 end
  local done, _, handed = pcall(promote, lock, queue, queued, capacity, knows_all)
  return done and released(handed) or 1
end
