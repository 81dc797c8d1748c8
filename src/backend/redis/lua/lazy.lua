-- The steps for locks that somebody waits for or shares, from `queue/`. They are created only when
-- they are needed, since most batches do without them.
local make, made
local function queued()
  made = made or make()
  return made
end
