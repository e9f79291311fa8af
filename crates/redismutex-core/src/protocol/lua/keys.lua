-- keys.lua: the keys of a lock, and the formats of their contents.
--
-- KEYS[1] lock    the lock record: a plain string, the owner token of the holder
-- KEYS[2] queue   sorted set: waiter -> ticket (server time in us at first arrival)
-- KEYS[3] seen    sorted set: waiter that polls -> server time in ms until which it counts as alive
-- KEYS[4] grant   string: the last grant, "<fence> <length of token> <token><label>"
--
-- A waiter is "<expiry ms> <ms that its fence is kept> <length of token> <channel> <id>
-- <token><label>"; one that polls has "-<window ms>" for a channel.
--
-- A message is "<id> <time us> <fence> <expiry ms> <length of token> <token><lock>". With a time
-- and a fence of 0 it is a hint, not a grant: this waiter is among the first now, and the holder's
-- lease ends in <expiry ms>. With an id of 0 and no token the hint is for all who wait for the
-- lock.

local lock, queue, seen, grant = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local call, pcall = redis.call, redis.pcall
