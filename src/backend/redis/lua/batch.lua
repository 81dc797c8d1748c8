-- Carry out the steps of a batch in order. Each answers, or fails, by itself.
-- KEYS the fence, then for each step its lock and its queue; in a Cluster, last a key that does not exist
-- ARGV our process, `version-2` if the server has met it, then runs of steps that are alike: their
--   number if there are several, their name, what they have in common, then what each takes besides
-- returns the steps' answers
local answers, number, key = {}, 0, 2
local locks, values, most = KEYS, ARGV, #KEYS
local name, left, owner, ttl, wait = nil, 0
-- The number of the last read. Consecutive reads of one lock share their result.
local last_read
if freed then
  answers, number, key = { freed }, 1, 4
end

local function go_on()
  while key < most do
    if left == 0 then
      left = tonumber(values[at])
      if left then at = at + 1 else left = 1 end
      name, at = values[at], at + 1
      if name == 'acquire' or name == 'share' then
        owner, ttl, wait, at = values[at], values[at + 1], values[at + 2], at + 3
      end
    end
    local lock, queue, first = locks[key], locks[key + 1], at
    -- Already counted as done: if the step fails, the batch goes on with the next one.
    key, left, number = key + 2, left - 1, number + 1
    if name == 'acquire' then
      at = first + 1
      answers[number] = acquire(lock, queue, values[first], owner, ttl, wait)
    elseif name == 'share' then
      at = first + 1
      answers[number] = queued().acquire(lock, queue, values[first], owner, ttl, wait)
    elseif name == 'release' then
      at = first + 1
      answers[number] = release(lock, queue, values[first])
    elseif name == 'renew' or name == 'extend' then
      at = first + 2
      answers[number] = extend(lock, queue, values[first], values[first + 1], name == 'renew')
    elseif name == 'abandon' then
      at = first + 3
      answers[number] = queued().abandon(lock, queue, unpack(values, first, at - 1))
    elseif name == 'beat' then
      at = first + 4
      answers[number] = queued().beat(lock, queue, unpack(values, first, at - 1))
    elseif name == 'steal' then
      at = first + 3
      answers[number] = queued().steal(lock, queue, unpack(values, first, at - 1))
    elseif name == 'all' then
      key = most + 1
      answers[number] = queued().all(values, first)
    elseif name == 'list' then
      at = first + 1
      answers[number] = queued().list(lock, queue, values[first])
    else
      local is_repeated = last_read == number - 1 and locks[key - 4] == lock
      answers[number], last_read = is_repeated and answers[last_read] or read(lock), number
    end
  end
end

repeat
  local done, failure = pcall(go_on)
  if not done then answers[number] = refused(failure) end
until done
return finish(answers)
