-- Acquires several locks atomically. Each must be free with no waiter ahead, or already held by the
-- caller (after a retry or a handoff). All locks get the same token, and a retry returns it again.
--
-- Keys, from KEYS[key] on: a lock and a queue for each of `count` locks
-- Arguments, from args[first] on: owner, ttl (ms), and one id per lock
-- Returns: the fencing token | -n if the nth lock is the first that is busy
local function acquire_all(key, count, args, first)
  local owner, ttl = args[first], args[first + 1]
  local token, has_existing
  for index = 1, count do
    local lock, queue, held_token = KEYS[key + 2 * index - 2], KEYS[key + 2 * index - 1]
    if call('EXISTS', lock, queue) > 0 then
      local is_available
      is_available, held_token = queue_ops().is_available(lock, queue, args[first + 1 + index])
      if not is_available then return -index end
      has_existing = true
    end
    token = (index == 1 or token == held_token) and held_token
  end
  token = token or next_number()
  for index = 1, count do
    local lock = KEYS[key + 2 * index - 2]
    -- Never shorten a lock that the caller already holds.
    local ttl_left = has_existing and call('PTTL', lock)
    take(lock, args[first + 1 + index], owner, ttl_left and ttl_left > tonumber(ttl) and ttl_left or ttl, token)
  end
  return token
end
