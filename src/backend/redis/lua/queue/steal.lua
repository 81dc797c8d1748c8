-- Tell a holder that its lock was taken away. The first 13 characters of an id of ours are the name of its process.
function steps.tell_lost(id, token)
  tell(string.sub(id, 1, 13), 'lost ' .. id .. ' ' .. token)
end

-- Take the lock from whoever holds it, ahead of all waiters; without an id, only free it. The
-- former holders are told.
-- returns the token: ours | without an id: 0 nobody held it | as release
function steps.steal(lock, queue, id, owner, ttl)
  local kind, holder, token, queued, capacity = look(lock, true)
  if id ~= '' and holder == id then
    renew(lock, id, ttl)
    return token or next_number()
  end
  -- Without the `lost` message, the former holder would keep working beside the new one.
  if id ~= '' and cannot_publish then return { err = 'UNSUPPORTED' } end
  -- Version-2 processes are told nothing, and have no tokens.
  local victims = {}
  if capacity then
    for other, share in each_share(lock) do
      local _, its = read_share(share)
      victims[other] = other ~= id and its or nil
    end
  elseif kind == OURS then
    victims[holder] = token
  end
  if kind ~= FREE then call('DEL', lock) end
  local answer
  if id == '' then
    -- Use up a number: the next holder has a larger token, and so has anybody who gets one
    -- meanwhile.
    next_number()
    answer = kind == FREE and 0 or released(hand_on(lock, queue, queued or 0))
  else
    answer = take_ahead(lock, queue, id, owner, ttl)
  end
  for victim, its in pairs(victims) do
    steps.tell_lost(victim, its)
  end
  return answer
end
