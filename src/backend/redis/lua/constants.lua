-- Constants that several scripts, or the fast path and the general path, share.

-- The TTL of the fencing counter: 90 days (ms). It is a string, so that it needs no formatting.
local FENCE_TTL = '7776000000'
-- An id starts with the name of its process, which has this length.
local PROCESS_LENGTH = 13
-- The Pub/Sub channel of a process is this, followed by its name.
local CHANNEL_PREFIX = 'dist-lock:process:'
-- While pollers compete, a barge window opens after this many handoffs. The fast path needs one digit.
local HANDOFFS_PER_WINDOW = 4
-- The kinds of holder. They correspond to `Held` in src/backend/mod.rs.
local FREE, OURS, FOREIGN, WINDOW, SHARED = 0, 1, 2, 3, 4
-- The TTL of a grant that is sent by Pub/Sub, until the waiter confirms it (ms).
local PROVISIONAL_TTL = 2000
-- A process counts as alive for this long after its last heartbeat (ms).
local LIVENESS_TTL = 3000
-- Joining the queue does not refresh a liveness entry that is younger than this (ms).
local LIVENESS_SLACK = 250
-- The queue expires this long after the last heartbeat of any process (ms).
local QUEUE_TTL = 10000
-- A member of every queue, whose text is part of the stored format. A member longer than 64 bytes
-- makes Redis use a skip list instead of a listpack. With 100 waiters, a handoff costs 25 % less.
local PADDING = 'this note is longer than 64 bytes, and makes Redis find all the others sooner'
