-- How long a waiter that is granted the lock by message may hold it without confirming (ms).
local OFFER = 2000
-- A process is assumed to be alive for this long after its last beat (ms).
local ALIVE = 3000
-- Who joins the queue need not say that its process is alive if that was said no longer ago (ms).
local RECENT = 250
-- The queue expires this long after the last beat of any process (ms).
local KEPT = 10000
-- A note without a meaning in each queue. With a member longer than 64 bytes, Redis finds all others without
-- reading those before them: among 100 waiters, a hand-off costs a quarter less.
local LONG = 'this note is longer than 64 bytes, and makes Redis find all the others sooner'
