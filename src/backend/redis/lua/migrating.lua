-- Executes operations on the lock key alone, while a Cluster migrates its slot and the queue or the
-- counter may be on another node. An operation that needs those keys fails with TRYAGAIN, as a
-- multi-key command does. So does a heartbeat on a free lock, which cannot be handed off.
--
-- This file follows constants.lua, common.lua and shares.lua. It has no fencing counter, so it must not issue numbers.
--
-- KEYS: the lock of each operation
-- ARGV: the name and the arguments of each operation, then the process name
-- Returns: an array with one result or error per operation: 1 released or extended | 0 not the
--   holder | as read.lua | as queue/heartbeat.lua

local function heartbeat(key, id, token, capacity)
  if not id and not capacity then return { err = 'TRYAGAIN The slot of a lock that is free is being moved' } end
  local kind = capacity and SHARED or token and OURS or FOREIGN
  return { kind, call('PTTL', key), id or '', token or '0', now(), 1 }
end

local function release(key, id, token)
  call('DEL', key)
  -- See `notify_remote_holder` in queue/release.lua.
  local process = string.sub(id, 1, PROCESS_LENGTH)
  if token and process ~= ARGV[#ARGV] then
    redis.pcall('PUBLISH', CHANNEL_PREFIX .. process, 'lost ' .. id .. ' ' .. token)
  end
  return 1
end

local function extend(key, ttl, is_renewal)
  if is_renewal then ttl = string.format('%.0f', math.max(ttl, call('PTTL', key))) end
  return call('PEXPIRE', key, ttl)
end

local function execute(key, name, cursor)
  local id, owner, token, capacity = unpack(call('HMGET', key, 'id', 'owner', 'fence', 'capacity'))
  if name == 'beat' then return heartbeat(key, id, token, capacity) end
  if capacity and (name == 'renew' or name == 'extend') then
    return (extend_share(key, ARGV[cursor + 1], ARGV[cursor + 2], name == 'renew'))
  end
  if capacity then return { err = 'TRYAGAIN The slot of a lock that is shared is being moved' } end
  if name == 'read' then return { id, owner, token, call('PTTL', key), false } end
  if id ~= ARGV[cursor + 1] then return 0 end
  if name == 'release' then return release(key, id, token) end
  return extend(key, ARGV[cursor + 2], name == 'renew')
end

local results, cursor = {}, 1
for index = 1, #KEYS do
  local name = ARGV[cursor]
  local ok, result = pcall(execute, KEYS[index], name, cursor)
  results[index] = ok and result or error_reply(result)
  cursor = cursor + (name == 'release' and 2 or (name == 'renew' or name == 'extend') and 3 or 1)
end
return results
