-- Note that our process still waits. `id` is the first of its waiters, which would be granted the
-- lock first.
-- returns the kind of holder, its time left, its id, its token, the time, and 1 if the queue knows
--   of us
function steps.beat(lock, queue, id, owner, terms, delay)
  local kind, holder, token, queued, capacity = look(lock)
  local waited = note(queue, PROCESS) > 0
  local known = holder == id or capacity and share_of(lock, id)
    or waited and call('ZSCORE', queue, member(id, owner, terms))
  -- This one may have left since it was asked for, and others of our process rely on its beat.
  if known or waited then keep(queue) end
  if known and tonumber(delay) > note(queue, 'delay') then call('ZADD', queue, -delay, 'delay') end
  if kind == OURS and not queued and known then
    queued = 1
    call('HSET', lock, 'queued', queued)
  elseif kind == FOREIGN and known then
    note_version_2(queue)
  end
  local alone = kind == OURS and not capacity
  local left
  kind, left = mend(lock, queue, id, kind, queued, capacity)
  local seen = view(lock, id, kind, left, alone and holder, token, queued)
  seen[6] = known and 1 or 0
  return seen
end
