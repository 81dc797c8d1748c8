-- Fast path for the most frequent batches: one acquire, release, extend or heartbeat on an exclusive
-- lock, or a release followed by an acquire of the same lock, as a process with many callers sends.
--
-- Lua creates a closure each time it passes a function definition. So this file comes first, and each
-- branch defines only the functions that it calls. In any unusual case, and if a command fails, the
-- script falls through to batch.lua. Work done until then is either safe to repeat, or recorded in
-- `cursor` and `release_result`. Constants and replies are strings where possible: formatting a
-- number or returning an array costs Redis as much as reading a key.
--
-- KEYS, ARGV: see batch.lua
-- Returns the result of the only operation, or an array of two results. A result is one of:
--   1                    released or extended
--   0                    not the holder, or busy
--   token                acquired
--   "id token"           released, and handed off to this waiter of the calling process
--   "ttl id token time"  queued; see `enqueue`
--   an array             see queue/heartbeat.lua
local has_version_2 = ARGV[2] == 'version-2'
-- The index in ARGV of the next operation, and the result of a release that is already done.
local cursor, release_result = has_version_2 and 3 or 2
local cannot_publish = ARGV[cursor] == 'no-publish'
if cannot_publish then cursor = cursor + 1 end

do
  local operation, is_single = ARGV[cursor], #KEYS < 5
  -- The reply to the first read: `id` and `queued` for a release, the EXISTS count for an acquire.
  local first_read

  -- Uncontended release and acquire. They are inline because a function would cost 7 % more.
  if is_single then
    local call, lock = redis.pcall, KEYS[2]
    if operation == 'release' then
      first_read = call('HMGET', lock, 'id', 'queued')
      local is_ours = first_read[1] == ARGV[cursor + 1] and string.sub(first_read[1], 1, PROCESS_LENGTH) == ARGV[1]
      if is_ours and not first_read[2] and call('DEL', lock) == 1 then return 1 end
    elseif operation == 'acquire' then
      first_read = call('EXISTS', lock, KEYS[3])
      local time = first_read == 0 and call('TIME')
      if time and time[1] then
        local token, last = time[2]
        if #token < 6 then token = string.sub('00000', #token) .. token end
        token = time[1] .. token
        -- REDIS_VERSION_NUM exists since Redis 7.0.
        if redis.REDIS_VERSION_NUM then
          -- KEEPTTL would be cheaper. But the counter could then expire while the clock is wrong, even
          -- though locks are acquired daily, and tokens would repeat once the clock is corrected.
          last = call('SET', KEYS[1], token, 'PX', FENCE_TTL, 'GET')
        else
          last = call('GET', KEYS[1])
          local written = call('SET', KEYS[1], token, 'PX', FENCE_TTL)
          if written.err then last = written end
        end
        if not last or type(last) == 'string' and last < token and #last <= #token then
          call('HSET', lock, 'id', ARGV[cursor + 4], 'owner', ARGV[cursor + 1], 'fence', token)
          if cannot_publish then call('HSET', lock, 'queued', '0') end
          if call('PEXPIRE', lock, ARGV[cursor + 2]) == 1 then return token end
          -- Without a TTL, the lock would never expire.
          call('DEL', lock)
        elseif type(last) == 'string' then
          -- The clock went backwards. Restore the counter, which `next_number` then increments.
          call('SET', KEYS[1], last, 'PX', FENCE_TTL)
        end
      end
    end
  end

  -- The fast_* functions return nil to fall through. They take most values as arguments, which is
  -- cheaper than capturing upvalues.
  local ok, result
  local reacquires = operation == 'release' and #KEYS < 7 and KEYS[4] == KEYS[2] and ARGV[cursor + 2] == 'acquire'

  if not is_single and not reacquires then
    -- Any other batch takes the general path.
  elseif operation == 'renew' or operation == 'extend' then
    -- Lengthens the TTL. Waiters need a notification only if it gets shorter.
    local function fast_extend(call, lock, id, ttl)
      if call('HGET', lock, 'id') ~= id or call('PTTL', lock) > (tonumber(ttl) or -1) then return end
      return call('PEXPIRE', lock, ttl)
    end

    ok, result = pcall(fast_extend, redis.call, KEYS[2], ARGV[cursor + 1], ARGV[cursor + 2])
  elseif operation == 'beat' then
    -- Refreshes the liveness of a queued waiter, while the holder is one that will hand the lock off.
    local function fast_heartbeat(call, lock, queue, process, id, owner, terms, delay)
      local holder = call('HMGET', lock, 'id', 'fence', 'queued')
      if not holder[1] or not holder[2] or not holder[3] or holder[1] == id or holder[3] == '0' then return end
      local waiter = id .. ' ' .. process .. ' ' .. terms .. ' ' .. owner
      if not call('ZSCORE', queue, process) or not call('ZSCORE', queue, waiter) then return end
      if tonumber(delay) > -(call('ZSCORE', queue, 'delay') or 0) then return end
      local time = call('TIME')
      local now = time[1] * 1000 + math.floor(time[2] / 1000)
      call('ZADD', queue, -(now + LIVENESS_TTL), process)
      call('PEXPIRE', queue, QUEUE_TTL)
      return { { 1, call('PTTL', lock), holder[1], holder[2], now, 1 } }
    end

    ok, result = pcall(fast_heartbeat, redis.call, KEYS[2], KEYS[3], ARGV[1], unpack(ARGV, cursor + 1, cursor + 4))
  elseif operation == 'release' or operation == 'acquire' then
    -- Returns the server's time in microseconds, as a string, and in milliseconds, as a number.
    local function read_time(call)
      local time = call('TIME')
      local microseconds = time[2]
      if #microseconds < 6 then microseconds = string.sub('00000', #microseconds) .. microseconds end
      time = time[1] .. microseconds
      return time, math.floor(time / 1000)
    end

    -- Returns the next token or ticket, like `next_number`, but with one command fewer on Redis 7.
    local function advance_counter(call, number)
      local last
      if redis.REDIS_VERSION_NUM then
        last = call('SET', KEYS[1], number, 'PX', FENCE_TTL, 'GET')
      else
        last = call('GET', KEYS[1])
        call('SET', KEYS[1], number, 'PX', FENCE_TTL)
      end
      if last and (last >= number or #last > #number) then
        last = tonumber(last) or 0
        if last >= tonumber(number) and last < 2 ^ 53 - 1 then number = string.format('%.0f', last + 1) end
        call('SET', KEYS[1], number, 'PX', FENCE_TTL)
      end
      return number
    end

    -- Queues the acquire at ARGV[at]. `holder` is the lock's "ttl id token". `now` is false if the
    -- liveness entry of this process needs no refresh.
    -- Returns "ttl id token time", and the ticket as a fifth word if it differs from the time.
    local function enqueue(call, queue, process, at, holder, time, ticket, now, is_new_queue)
      if now then
        local alive = not is_new_queue and call('ZSCORE', queue, process)
        alive = alive and -alive - now or 0
        if alive <= LIVENESS_TTL - LIVENESS_SLACK or alive > LIVENESS_TTL then
          local is_new = call('ZADD', queue, -(now + LIVENESS_TTL), process, '-1', PADDING) > 0
          if is_new and not is_new_queue then call('ZREMRANGEBYSCORE', queue, '(' .. -now, '(-1e12') end
          call('PEXPIRE', queue, QUEUE_TTL)
        end
      end
      local waiter = ARGV[at + 4] .. ' ' .. process .. ' ' .. ARGV[at + 2] .. ' ' .. ARGV[at + 1]
      -- A repeated acquire keeps its position.
      if call('ZADD', queue, 'NX', ticket, waiter) == 0 then ticket = call('ZSCORE', queue, waiter) end
      if ticket == time then return holder .. ' ' .. time end
      return holder .. ' ' .. time .. ' ' .. ticket
    end

    if operation == 'acquire' then
      -- Acquires a lock that has an exclusive holder: confirms a provisional grant, reports that the
      -- lock is busy, or joins the queue.
      local function fast_acquire(call, lock, queue, at, key_count)
        local ttl, wait = ARGV[at + 2], ARGV[at + 3]
        if key_count == 0 or wait ~= 'try' and wait ~= 'join' then return end
        local fields = call('HMGET', lock, 'id', 'fence', 'queued')
        local holder, token, queued = fields[1], fields[2], fields[3]
        -- A shared lock has no id, and a version 2 lock has no token.
        if not holder or not token then return end
        if holder == ARGV[at + 4] then
          if call('PTTL', lock) >= tonumber(ttl) then return end
          call('PEXPIRE', lock, ttl)
          return token
        end
        if wait == 'try' then return 0 end
        if queued == '0' then return end
        -- A hash without a TTL is application data.
        local ttl_left = call('PTTL', lock)
        if ttl_left < 0 then return end
        local time, now = read_time(call)
        holder = ttl_left .. ' ' .. holder .. ' ' .. token
        local reply = enqueue(call, queue, ARGV[1], at, holder, time, advance_counter(call, time), now, key_count == 1)
        if not queued then call('HSET', lock, 'queued', '1') end
        return reply
      end

      ok, result = pcall(fast_acquire, redis.call, KEYS[2], KEYS[3], cursor, first_read)
    else
      -- Writes the grant and, unless `process` is false, publishes it to that process.
      -- Returns whether the waiter will learn of the grant.
      local function write_grant(call, lock, id, owner, ttl, token, queued, process, now)
        call('HSET', lock, 'id', id, 'owner', owner, 'fence', token, 'queued', queued)
        local reply = redis.pcall('PEXPIRE', lock, ttl)
        if reply == 1 and process then
          local message = 'granted ' .. id .. ' ' .. token .. ' ' .. now .. ' ' .. lock
          -- See `publish_unreplicated` in queue/queue.lua.
          redis.set_repl(redis.REPL_NONE)
          reply = redis.pcall('PUBLISH', CHANNEL_PREFIX .. process, message)
          redis.set_repl(redis.REPL_ALL)
        end
        return type(reply) ~= 'table' and reply ~= 0
      end

      -- Hands the lock off to `waiter`, the first in the queue. `acquire_at` is the index in ARGV of an
      -- acquire that follows the release, or false.
      local function fast_hand_off(call, lock, queue, process, waiter, previous, acquire_at, has_version_2)
        local id, its_process, ttl, owner = string.match(waiter, '^(%S+) (%S+) (%d+) (.*)$')
        if not id then return end
        local count = tonumber(previous) or 0
        local queued = count >= 1 and count < HANDOFFS_PER_WINDOW and string.sub('23456789', count, count) or '1'
        -- A barge window may be due.
        if queued == '1' and (has_version_2 or call('ZSCORE', queue, 'version-2') or call('HGET', lock, 'polled')) then
          return
        end
        local time, now = read_time(call)
        local is_remote = its_process ~= process
        if is_remote then
          local alive = -(call('ZSCORE', queue, its_process) or 0) - now
          if alive <= 0 or alive > 2 * LIVENESS_TTL then return end
          if tonumber(ttl) > PROVISIONAL_TTL then ttl = PROVISIONAL_TTL end
        end
        local token = advance_counter(call, time)
        if not write_grant(call, lock, id, owner, ttl, token, queued, is_remote and its_process, now) then
          -- Restore the holder, so that the general path can repeat the release.
          call('HSET', lock, 'id', ARGV[cursor + 1], 'queued', previous)
          return
        end
        release_result, cursor = is_remote and 1 or id .. ' ' .. token, acquire_at or cursor
        call('ZREM', queue, waiter)
        if not acquire_at then return release_result end
        if id == ARGV[acquire_at + 4] then return end
        local wait = ARGV[acquire_at + 3]
        if wait == 'try' then return { release_result, 0 } end
        if wait ~= 'join' then return end
        -- If a local waiter has just left the queue, its heartbeats have kept this process alive.
        local holder = ttl .. ' ' .. id .. ' ' .. token
        return { release_result, enqueue(call, queue, process, acquire_at, holder, time, token, is_remote and now) }
      end

      -- Releases a lock of this process that has, or had, waiters.
      local function fast_release(call, lock, queue, id, holder, acquire_at, has_version_2)
        holder = holder or call('HMGET', lock, 'id', 'queued')
        if holder[1] ~= id then return holder[1] and not acquire_at and 0 or nil end
        local process, queued = ARGV[1], holder[2]
        if not queued or string.sub(id, 1, PROCESS_LENGTH) ~= process then return end
        local waiter = call('ZRANGEBYSCORE', queue, '0', '+inf', 'LIMIT', '0', '1')[1]
        if waiter then return fast_hand_off(call, lock, queue, process, waiter, queued, acquire_at, has_version_2) end
        if acquire_at or call('ZSCORE', queue, 'shut') then return end
        call('DEL', lock, queue)
        return 1
      end

      local id, acquire_at = ARGV[cursor + 1], reacquires and cursor + 2
      ok, result = pcall(fast_release, redis.call, KEYS[2], KEYS[3], id, first_read, acquire_at, has_version_2)
    end
  end
  if ok and result then return result end
end
