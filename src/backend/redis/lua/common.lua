-- What the steps of a batch share: one reading of the clock, and the numbers that serve as tokens
-- and tickets. A command that fails ends the step it is in, and only that.
local FENCE, PROCESS = KEYS[1], ARGV[1]

local call = redis.call
local seconds, microseconds, milliseconds

local function read_clock()
  local time = call('TIME')
  seconds, microseconds = time[1], time[2]
end

-- The server's time in milliseconds, the same for the whole batch.
local function now()
  if not seconds then read_clock() end
  milliseconds = milliseconds or seconds * 1000 + math.floor(microseconds / 1000)
  return milliseconds
end

-- Whether a command was refused because its key holds something else. Any other refusal ends the step.
local function is_foreign(reply)
  if type(reply) ~= 'table' or not reply.err then return false end
  if string.find(reply.err, 'WRONGTYPE', 1, true) then return true end
  error(reply, 0)
end

-- The last number given out, as a string; from the second number on, also its leading digits and
-- its last one.
local last_number, high, low

-- A number larger than all before it: the server's time in microseconds, or the last number plus
-- one if the clock is not past that. So the clock stands in for a counter that was lost. The number
-- is a string of which mostly only the last digit changes, since formatting so large a number is
-- the most expensive part of a step.
local function next_number()
  if not last_number then
    if not seconds then read_clock() end
    local number, last = seconds .. string.sub('000000', #microseconds + 1) .. microseconds, redis.pcall('GET', FENCE)
    -- The clock stands in for a number that was overwritten, but not for one that we may not read.
    last = not is_foreign(last) and tonumber(last) or 0
    -- Anything from 2^53 - 1 on was not written here, and could not be counted up.
    if last >= tonumber(number) and last < 2 ^ 53 - 1 then number = string.format('%.0f', last + 1) end
    last_number = number
    return number
  end
  if not low then high, low = string.sub(last_number, 1, -2), tonumber(string.sub(last_number, -1)) end
  low = low + 1
  if low > 9 then
    high, low = string.format('%.0f', high + 1), 0
  end
  last_number = high .. string.sub('0123456789', low + 1, low + 1)
  return last_number
end

-- The answer of a step that failed with this error.
local function refused(failure)
  if type(failure) == 'table' then return failure end
  -- Errors of commands begin with their code, those of Lua with the place in the script.
  return { err = string.find(failure, '^%u+ ') and failure or 'ERR ' .. failure }
end

-- Return the answers of all steps. The last number given out is kept for 90 days.
local function finish(answers)
  if last_number then redis.pcall('SET', FENCE, last_number, 'PX', '7776000000') end
  return answers
end

-- Renew our lock, unless it lasts longer already: a repeated acquire may arrive after an extension, or
-- the server's clock was set back. Write even if that changes nothing: WAIT covers only what its own
-- connection wrote.
local function renew(lock, id, ttl)
  if call('PTTL', lock) < tonumber(ttl) then call('PEXPIRE', lock, ttl) else call('HSET', lock, 'id', id) end
end

-- Let a lock that was just written down end by itself. If that fails, it goes, or it would stay for
-- ever. A server that stands still within any PEXPIRE may delete the key at once, so what is written
-- after that needs an expiry again.
local function let_end(lock, ttl)
  local expires = redis.pcall('PEXPIRE', lock, ttl)
  if expires == 1 then return end
  call('DEL', lock)
  error(expires, 0)
end

local function take(lock, id, owner, ttl, token)
  token = token or next_number()
  call('HSET', lock, 'id', id, 'owner', owner, 'fence', token)
  -- No handoff writes 0, so it marks a holder that cannot publish its release. Waiters then poll.
  if cannot_publish then redis.pcall('HSET', lock, 'queued', '0') end
  let_end(lock, ttl)
  return token
end
