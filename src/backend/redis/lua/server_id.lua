-- Say which run of the server this is, and from whom it has last taken over. A replica refuses to: it
-- refuses to write, which the probe does not find out where there can be no queue.
-- KEYS a key of our own
-- returns these two lines of INFO | nothing, if the user may not ask | the refusal
local written = redis.pcall('DEL', KEYS[1])
local refusal = type(written) == 'table' and written.err
if refusal and string.find(refusal, 'READONLY', 1, true) then return written end
local function line(section, name)
  local info = redis.pcall('INFO', section)
  return type(info) == 'string' and string.match(info, name .. ':%x+')
end
local run = line('server', 'run_id')
return run and run .. '\n' .. (line('replication', 'master_replid2') or '')
