-- Lazy access to the operations that most batches do not need, so that their closures are created on
-- first use: those for shares, and those in queue/ for contended locks. script.rs wraps the files in
-- `create_share_ops`, and within that in `create_queue_ops`, which can thus use the functions for shares.
local create_share_ops, cached_share_ops, create_queue_ops, cached_queue_ops

local function share_ops()
  cached_share_ops = cached_share_ops or create_share_ops()
  return cached_share_ops
end

local function queue_ops()
  cached_queue_ops = cached_queue_ops or share_ops() and create_queue_ops()
  return cached_queue_ops
end
