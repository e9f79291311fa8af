-- keys.lua: the keys of a lock, and the formats of their contents.
--
-- KEYS[1] lock    the lock record: a plain string, the owner token of the holder
-- KEYS[2] queue   sorted set: waiter -> ticket (server time in us at first arrival)
-- KEYS[3] seen    sorted set: waiter that polls -> server time in ms until which it counts as alive
--                 (and "~bookmark": see watchers.lua)
-- KEYS[4] grant   string: the last grant, "<fence> <length of token> <token><label>"
--
-- A queue entry is "<expiry ms> <expiry + fence retention ms> <length of token> <channel> <id>
-- <token><label>". A polling waiter has "-<window ms>" as its channel. The digits of <id> before
-- its last 14 are the waiter's block time in seconds; without them it has no limit.
--
-- A message is "<id> <time us> <fence> <expiry ms> <length of token> <token><lock>". A time and a
-- fence of 0 make it a hint instead of a grant: the waiter is near the head of the queue, and the
-- holder's lease ends in <expiry ms>. A hint with id 0 and no token is for all waiters of the lock.

local lock, queue, seen, grant = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local call, pcall = redis.call, redis.pcall
