-- extend.lua: replace the length of the lease. Never recreates an expired lock.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token   owner token of the holder
-- ARGV[2] expiry  ms from now; replaces the remaining time, even if that is longer
-- ARGV[3] kept    ms for which the grant record is kept
-- ARGV[4] seen_end  optional: the condition for shortening the lease (see stale_cut.lua)
-- returns 1 it lasts for expiry, 0 not ours, or the end of a lease that was not shortened

--#include keys.lua

local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
-- Write first, so that a replica refuses instead of answering from stale data.
local written = pcall('PEXPIRE', grant, ARGV[3])
if type(written) == 'table' then return written end
--#include role.lua
if holder ~= ARGV[1] then return 0 end
local before = call('PTTL', lock)
local left, expiry, seen_end = before, ARGV[2], ARGV[4]
--#include stale_cut.lua
call('PEXPIRE', lock, ARGV[2])
if before >= 0 and before <= tonumber(ARGV[2]) then return 1 end

-- The lease now ends earlier than the waiters expect.
--#include waiters.lua
--#include hint_first.lua
hint_first(ARGV[2])
return 1
