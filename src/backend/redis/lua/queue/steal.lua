-- Revokes the lock from all holders, notifies them, and acquires it ahead of all waiters. With an
-- empty id, this is a forced release: the lock goes to the first waiter. Unless `from` is empty, this
-- is an adoption: only the exclusive lock with that id is taken.
--
-- Keys: lock, queue
-- Arguments: id, owner, ttl (ms), from, expiry (whether an adoption sets `exactly` or `at-least` that TTL)
-- Returns: the fencing token | 0 `from` is not the holder | an UNSUPPORTED error if this process
--   cannot publish
--   With an empty id: 0 the lock was free | as ../release.lua
function ops.steal(lock, queue, id, owner, ttl, from, expiry)
  local kind, holder, token, queued, capacity = read_state(lock, from == '')
  if id ~= '' and holder == id then
    renew(lock, id, ttl)
    return token or next_number()
  end
  -- Without the `lost` message, the former holder would keep working beside the new one.
  if id ~= '' and cannot_publish then return { err = 'UNSUPPORTED' } end
  if from ~= '' then
    if kind ~= OURS or holder ~= from then return 0 end
    -- Overwrite the holder instead of deleting the key, so that a rejected write leaves it the lock.
    local new_token = next_number()
    call('HSET', lock, 'id', id, 'owner', owner, 'fence', new_token)
    publish_lost(holder, token)
    if expiry == 'exactly' then extend(lock, queue, id, ttl) else renew(lock, id, ttl) end
    return new_token
  end
  -- Tokens by id. Version 2 holders are left out: they have no tokens, and receive no messages.
  local revoked = {}
  if capacity then
    for other, share in each_share(lock) do
      local _, share_token = decode_share(share)
      revoked[other] = other ~= id and share_token or nil
    end
  elseif kind == OURS then
    revoked[holder] = token
  end
  if kind ~= FREE then call('DEL', lock) end
  local result
  if id == '' then
    -- Advance the counter, so that the next holder, and any token issued before then, is larger.
    next_number()
    result = kind == FREE and 0 or release_reply(hand_off(lock, queue, queued or 0))
  else
    result = take_ahead(lock, queue, id, owner, ttl)
  end
  for revoked_id, revoked_token in pairs(revoked) do
    publish_lost(revoked_id, revoked_token)
  end
  return result
end
