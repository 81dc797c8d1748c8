-- Leave the queue; if we were granted the lock meanwhile, release it.
-- returns as release.lua
function steps.abandon(lock, queue, id, owner, terms)
  local kind, holder, _, _, capacity = look(lock)
  leave(lock, queue, member(id, owner, terms), capacity)
  -- A key of another type cannot be released.
  if kind == FOREIGN and holder == '' then return 0 end
  return release(lock, queue, id)
end
