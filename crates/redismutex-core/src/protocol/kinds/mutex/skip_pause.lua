-- skip_pause.lua: takes a free lock during the failover pause, for after_failover=grant_at_once.
-- It hands the lock to no waiter, because those may want the pause. It records the grant, so that a
-- forgotten holder cannot restore its lock afterwards as if it had been alone.
--
-- KEYS[1] lock, KEYS[2] grant (see keys.lua)
-- ARGV[1] to ARGV[4] as in acquire.lua
-- returns what lock_only.lua returns for `acquire`

local function take(ARGV)
  --#script lock_only.lua
end
local now_us = take({ 'acquire', ARGV[1], ARGV[2], '' })
if not tonumber(now_us) then return now_us end
--#include fence.lua
return next_fence(KEYS[2], now_us, now_us .. ARGV[3], ARGV[4])
