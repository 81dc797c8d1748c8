-- Executes the operations of a batch in order. Each operation succeeds or fails independently.
--
-- KEYS: the fencing counter, then the lock and the queue of each name. In a Cluster, a key that
--   never exists comes last.
-- ARGV: the process name; `version-2` if version 2 has used this server; `no-publish` if scripts may
--   not publish; then runs of similar operations. A run consists of its length (omitted if 1), the
--   operation name, the common arguments, and the arguments of each operation:
--
--   name            common arguments     arguments of each operation
--   acquire, share  owner, terms, wait   id; for a poll, also delay; for poll-ahead, also waited
--   mix             owner, terms, wait   id; for a poll, also delay; for poll-ahead, also waited
--   release                              id
--   renew, extend                        id, ttl
--   abandon                              id, owner, terms
--   beat                                 id, owner, terms, delay
--   steal                                id, owner, ttl, from, expiry
--   all                                  the number of locks, owner, ttl, one id per lock
--   list                                 after
--   read
--
-- Returns: an array with one result or error per operation
local results, index, key = {}, 0, 2
local keys, args, key_count = KEYS, ARGV, #KEYS
local name, left_in_run, owner, ttl, wait = nil, 0
-- The index of the last read. Consecutive reads of one lock share their result.
local last_read
if release_result then
  results, index, key = { release_result }, 1, 4
end

local function run_remaining()
  while key < key_count do
    if left_in_run == 0 then
      left_in_run = tonumber(args[cursor])
      if left_in_run then cursor = cursor + 1 else left_in_run = 1 end
      name, cursor = args[cursor], cursor + 1
      if name == 'acquire' or name == 'share' or name == 'mix' then
        owner, ttl, wait, cursor = args[cursor], args[cursor + 1], args[cursor + 2], cursor + 3
      end
    end
    local lock, queue, first = keys[key], keys[key + 1], cursor
    -- Advance before executing, so that the batch resumes at the next operation after an error.
    key, left_in_run, index = key + 2, left_in_run - 1, index + 1
    if name == 'acquire' or name == 'share' or name == 'mix' then
      local delay, waited
      cursor = first + 1
      if wait == 'poll' or wait == 'poll-in-queue' then delay, cursor = args[cursor], cursor + 1 end
      if wait == 'poll-ahead' then delay, waited, cursor = args[cursor], args[cursor + 1], cursor + 2 end
      if name == 'acquire' then
        results[index] = acquire(lock, queue, args[first], owner, ttl, wait, delay, waited)
      else
        results[index] = share_ops().take(lock, queue, args[first], owner, ttl)
          or queue_ops()[name == 'mix' and 'acquire_mixed' or 'acquire'](lock, queue, args[first], owner, ttl, wait, delay, waited)
      end
    elseif name == 'release' then
      cursor = first + 1
      results[index] = release(lock, queue, args[first])
    elseif name == 'renew' or name == 'extend' then
      cursor = first + 2
      results[index] = extend(lock, queue, args[first], args[first + 1], name == 'renew')
    elseif name == 'abandon' then
      cursor = first + 3
      results[index] = queue_ops().cancel(lock, queue, unpack(args, first, cursor - 1))
    elseif name == 'beat' then
      cursor = first + 4
      results[index] = queue_ops().heartbeat(lock, queue, unpack(args, first, cursor - 1))
    elseif name == 'steal' then
      cursor = first + 5
      results[index] = queue_ops().steal(lock, queue, unpack(args, first, cursor - 1))
    elseif name == 'all' then
      local count, first_key = tonumber(args[first]), key - 2
      key, cursor = first_key + 2 * count, first + 3 + count
      results[index] = acquire_all(first_key, count, args, first + 1)
    elseif name == 'list' then
      cursor = first + 1
      results[index] = queue_ops().list(lock, queue, args[first])
    else
      local is_repeated = last_read == index - 1 and keys[key - 4] == lock
      results[index], last_read = is_repeated and results[last_read] or read(lock), index
    end
  end
end

repeat
  local ok, failure = pcall(run_remaining)
  if not ok then results[index] = error_reply(failure) end
until ok
save_counter()
return results
