-- Records that this process is still waiting, and grants the lock if it has become available.
--
-- Keys: lock, queue
-- Arguments: id, owner and terms of this process's first waiter; delay (its `retryDelay`, in ms)
-- Returns: the result of `view`, plus 1 if that waiter is queued or holds the lock, and 0 otherwise
function ops.heartbeat(lock, queue, id, owner, terms, delay)
  local kind, holder, token, queued, capacity = read_state(lock)
  local has_waited = get_meta(queue, PROCESS) > 0
  local is_known = holder == id or capacity and share_of(lock, id)
    or has_waited and call('ZSCORE', queue, encode_waiter(id, owner, terms))
  -- The waiter may have left since this was sent, but other local waiters rely on the heartbeat.
  if is_known or has_waited then mark_alive(queue) end
  if is_known and tonumber(delay) > get_meta(queue, 'delay') then call('ZADD', queue, -delay, 'delay') end
  if kind == OURS and not queued and is_known then
    queued = 1
    call('HSET', lock, 'queued', queued)
  elseif kind == FOREIGN and is_known then
    record_version_2(queue)
  end
  local is_exclusive = kind == OURS and not capacity
  local window_left
  kind, window_left = grant_if_available(lock, queue, id, kind, queued, capacity)
  local result = view(lock, id, kind, window_left, is_exclusive and holder, token, queued)
  result[6] = is_known and 1 or 0
  return result
end
