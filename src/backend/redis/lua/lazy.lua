-- Lazy access to the operations in queue/, which handle contended and shared locks. Most batches do
-- not need them, so their closures are created on first use. script.rs wraps those files in
-- `create_queue_ops`.
local create_queue_ops, cached_queue_ops
local function queue_ops()
  cached_queue_ops = cached_queue_ops or create_queue_ops()
  return cached_queue_ops
end
