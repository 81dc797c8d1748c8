-- Carry out steps on nothing but the lock's own key, while a Cluster moves its slot and may have
-- the lock's other keys at another node. A step that takes more keys is refused, as the Cluster
-- does. So is a beat if nobody holds the lock, since it cannot be handed on.
-- KEYS the lock of each step   ARGV for each step its name and what it takes besides the key; last our process
-- returns the steps' answers: 1 done | 0 not held by us | who holds it, as read.lua or, for a beat,
--   as queue/heartbeat.lua
local answers, at = {}, 1
for number = 1, #KEYS do
  local key, step, answer = KEYS[number], ARGV[at], 0
  local holder = redis.pcall('HMGET', key, 'id', 'owner', 'fence', 'capacity')
  if holder.err then
    answer = holder
  elseif step == 'beat' then
    local id, _, token, capacity = unpack(holder)
    if id or capacity then
      local time = redis.call('TIME')
      -- These are the kinds of holder in queue/queue.lua.
      local kind = capacity and 4 or token and 1 or 2
      answer = { kind, redis.call('PTTL', key), id or '', token or '0', time[1] * 1000 + math.floor(time[2] / 1000), 1 }
    else
      answer = { err = 'TRYAGAIN The slot of a lock that is free is being moved' }
    end
  elseif holder[4] then
    answer = { err = 'TRYAGAIN The slot of a lock that is shared is being moved' }
  elseif step == 'read' then
    answer = { holder[1], holder[2], holder[3], redis.pcall('PTTL', key), false }
  elseif holder[1] == ARGV[at + 1] and step == 'release' then
    answer = redis.pcall('DEL', key)
    -- As tell_of_release in queue/release.lua.
    local process = string.sub(holder[1], 1, 13)
    if answer == 1 and holder[3] and process ~= ARGV[#ARGV] then
      redis.pcall('PUBLISH', 'dist-lock:process:' .. process, 'lost ' .. holder[1] .. ' ' .. holder[3])
    end
  elseif holder[1] == ARGV[at + 1] then
    local ttl = ARGV[at + 2]
    if step == 'renew' then ttl = string.format('%.0f', math.max(ttl, redis.call('PTTL', key))) end
    answer = redis.pcall('PEXPIRE', key, ttl)
  end
  answers[number] = answer
  at = at + (step == 'release' and 2 or (step == 'renew' or step == 'extend') and 3 or 1)
end
return answers
