-- Executes a batch with only the commands of version 2, on the lock keys alone. Each operation
-- succeeds or fails independently. There is no queue, so a cancel is sent as a release of a possible
-- grant, and a heartbeat returns -1.
--
-- KEYS: the lock of each operation
-- ARGV: the name and the arguments of each operation
-- Returns: an array with one result or error per operation
local results, cursor = {}, 1
for index = 1, #KEYS do
  local key, name = KEYS[index], ARGV[cursor]
  if name == 'acquire' then
    results[index] = acquire(key, ARGV[cursor + 1], ARGV[cursor + 2], ARGV[cursor + 3])
    cursor = cursor + 4
  elseif name == 'release' then
    results[index] = release(key, ARGV[cursor + 1])
    cursor = cursor + 2
  elseif name == 'renew' or name == 'extend' then
    results[index] = extend(key, ARGV[cursor + 1], ARGV[cursor + 2], name == 'renew')
    cursor = cursor + 3
  elseif name == 'beat' then
    results[index] = -1
    cursor = cursor + 1
  elseif name == 'unsupported' then
    results[index] = { err = 'UNSUPPORTED' }
    cursor = cursor + 1
  else
    results[index] = read(key)
    cursor = cursor + 1
  end
end
return results
