-- Take several locks at once, or none. Each must be free with nobody ahead of us, or ours already
-- (a repeated call, or the queue gave it to us). All get the same token, which a repeated call finds. This
-- step has a script to itself, so all keys are its own. From `at` on, `values` has the owner, the ttl, and the
-- id for each lock.
-- returns the token | −1 − the index, from 0 on, of the first lock that is taken
function steps.all(values, at)
  local owner, ttl, most = values[at], values[at + 1], math.floor((#KEYS - 1) / 2)
  local token
  for number = 1, most do
    local lock, queue, found = KEYS[2 * number], KEYS[2 * number + 1]
    if call('EXISTS', lock, queue) > 0 then
      local kind, holder, fence, queued, capacity = look(lock)
      local ours = kind ~= FREE and holder == values[at + 1 + number]
      found = ours and fence
      if not ours and mend(lock, queue, nil, kind, queued, capacity) ~= FREE then return -number end
    end
    token = (number == 1 or token == found) and found
  end
  token = token or next_number()
  for number = 1, most do
    local lock = KEYS[2 * number]
    -- A lock that is ours already may last longer.
    local left = call('PTTL', lock)
    take(lock, values[at + 1 + number], owner, left > tonumber(ttl) and left or ttl, token)
  end
  return token
end
