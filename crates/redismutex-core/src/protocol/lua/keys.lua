-- keys.lua: the keys of a lock, and the formats of their contents.
--
-- KEYS[1] lock    the lock record: a string, the owner token of the holder
-- KEYS[2] queue   sorted set: waiter -> ticket (server time in us at first arrival)
-- KEYS[3] seen    sorted set: waiter that polls -> server time in ms until which it counts as alive
--                 (and "~bookmark": see watchers.lua)
-- KEYS[4] grant   string: the last grant, "<fence> <length of token> <token><label>"
--
-- A queue entry is "<expiry ms> <expiry + fence retention ms> <length of token> <channel> <id>
-- <token><label>". A polling waiter has "-<window ms>" as its channel. The digits of <id> before
-- its last 14 are the waiter's block time in seconds; without them it has no limit.

--#include calls.lua
local lock, queue, seen, grant = KEYS[1], KEYS[2], KEYS[3], KEYS[4]

-- The TTL of `queue` and `seen`. It is longer than any live waiter sleeps between two attempts.
local QUEUE_KEPT_MS = '120000'
-- After this long in the queue, a waiter has read the holder's TTL and sleeps until it ends.
local SLOW_US = 250000
