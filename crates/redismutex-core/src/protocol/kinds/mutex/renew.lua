-- renew.lua: lengthen the lease to at least expiry. Never recreates an expired lock.
--
-- A late renewal from another connection must not shorten an extension.
--
-- KEYS[1] lock, KEYS[2] grant (see keys.lua)
-- ARGV[1] token       owner token of the holder
-- ARGV[2] expiry      ms from now
-- ARGV[3] record_ttl  ms for which the grant record is kept
-- returns 1 it lasts for expiry at least, 0 not ours

--#include role.lua
--#include touch.lua

local holder = try('GET', KEYS[1])
local failure = touch_record(KEYS[2], ARGV[3], holder == ARGV[1]) or select(2, read_replication())
if failure then return failure end
if type(holder) == 'table' then return holder end
if holder ~= ARGV[1] then return 0 end
-- Always write, so that replicas that acknowledge the renewal also have the lock.
local lasts = math.max(call('PTTL', KEYS[1]), tonumber(ARGV[2]))
call('PEXPIRE', KEYS[1], string.format('%.0f', lasts))
return 1
