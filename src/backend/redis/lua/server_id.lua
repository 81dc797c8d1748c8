-- Identifies the server: its run id, and the replication id of the primary that it last replaced.
-- A trial write also detects a replica, which the probe misses if the user may not access the queue.
--
-- KEYS: a key private to this process
-- ARGV: none
-- Returns: the two lines of INFO | nil if INFO is not permitted | the READONLY error of a replica
local written = redis.pcall('DEL', KEYS[1])
local failure = type(written) == 'table' and written.err
if failure and string.find(failure, 'READONLY', 1, true) then return written end

local function info_line(section, name)
  local info = redis.pcall('INFO', section)
  return type(info) == 'string' and string.match(info, name .. ':%x+')
end

local run_id = info_line('server', 'run_id')
return run_id and run_id .. '\n' .. (info_line('replication', 'master_replid2') or '')
