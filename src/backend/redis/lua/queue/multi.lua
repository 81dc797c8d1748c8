-- Acquires several locks atomically. Each must be free with no waiter ahead, or already held by the
-- caller (after a retry or a handoff). All locks get the same token, and a retry returns it again.
--
-- Keys: a lock and a queue for each lock. This operation is never batched, so it uses all of KEYS.
-- Arguments, from args[first] on: owner, ttl (ms), and one id per lock
-- Returns: the fencing token | -n if the nth lock is the first that is busy
function ops.acquire_all(args, first)
  local owner, ttl, count = args[first], args[first + 1], math.floor((#KEYS - 1) / 2)
  local token
  for index = 1, count do
    local lock, queue, held_token = KEYS[2 * index], KEYS[2 * index + 1]
    if call('EXISTS', lock, queue) > 0 then
      local kind, holder, fence, queued, capacity = read_state(lock)
      local is_ours = kind ~= FREE and holder == args[first + 1 + index]
      held_token = is_ours and fence
      if not is_ours and grant_if_available(lock, queue, nil, kind, queued, capacity) ~= FREE then return -index end
    end
    token = (index == 1 or token == held_token) and held_token
  end
  token = token or next_number()
  for index = 1, count do
    local lock = KEYS[2 * index]
    -- Never shorten a lock that the caller already holds.
    local ttl_left = call('PTTL', lock)
    take(lock, args[first + 1 + index], owner, ttl_left > tonumber(ttl) and ttl_left or ttl, token)
  end
  return token
end
