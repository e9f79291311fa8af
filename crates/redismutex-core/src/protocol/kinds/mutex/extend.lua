-- extend.lua: replace the length of the lease. Never recreates an expired lock.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token       owner token of the holder
-- ARGV[2] expiry      ms from now; replaces the remaining time, even if that is longer
-- ARGV[3] record_ttl  ms for which the grant record is kept
-- ARGV[4] seen_end    optional: the condition for shortening the lease (see stale_cut.lua)
-- ARGV[5] fence       of a quorum's holder (see raise_fence.lua); `seen_end` may then be empty
-- returns 1 it lasts for expiry, 0 not ours, or the end of a lease that was not shortened

--#include keys.lua
--#include role.lua
--#include stale_cut.lua
--#include touch.lua

local holder = try('GET', lock)
if type(holder) == 'table' then return holder end
local failure = touch_record(grant, ARGV[3], holder == ARGV[1]) or select(2, read_replication())
if failure then return failure end
if holder ~= ARGV[1] then return 0 end
local before = call('PTTL', lock)
local lease_end = unseen_end(ARGV[4] ~= '' and ARGV[4], before, ARGV[2])
if lease_end then return lease_end end
if ARGV[5] then
  --#include raise_fence.lua
  raise_fence(grant, ARGV[5])
end
call('PEXPIRE', lock, ARGV[2])
if before >= 0 and before <= tonumber(ARGV[2]) then return 1 end

--#include watchers.lua
-- The lease now ends earlier than the waiters expect.
hint_first(ARGV[2])
return 1
