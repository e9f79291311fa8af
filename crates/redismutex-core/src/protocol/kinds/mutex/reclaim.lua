-- reclaim.lua: keeps rivals out of a block whose lease has run out. It sets the key under the token
-- of a stand-in, on which nobody relies. It displaces no holder, and ends no pause.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token       owner token of the stand-in
-- ARGV[2] expiry      ms from now
-- ARGV[3] owner       the grant record after the fence
-- ARGV[4] record_ttl  ms for which the grant record is kept
-- ARGV[5] fence       of the lost grant
-- ARGV[6] lost        owner token of the lost grant
-- ARGV[7] only_renews '1' if the stand-in has had the key, which is then not set again
-- returns 1 it lasts for expiry, 0 never ask again, 2 ask again later, 3 nothing was there to renew

--#include last_grant.lua
--#include role.lua
--#include stale_entries.lua
--#include touch.lua
local token, expiry, owner, record_ttl = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local lost_fence, lost, only_renews = ARGV[5], ARGV[6], ARGV[7] == '1'
local function is_own(name) return name == token or name == lost end

local current = try('GET', lock)
if type(current) == 'table' then return current end
local failure = touch_record(grant, record_ttl, is_own(current)) or select(2, read_replication())
if failure then return failure end
local recorded_fence, recorded = last_grant()
local newer_by = tonumber(recorded_fence or 0) - lost_fence
-- The record shows a later grant, or that this one was released in a pause.
if newer_by > 0 or (newer_by == 0 and not is_own(recorded)) then return 0 end
if only_renews and current ~= token then return 3 end
if current and not is_own(current) then return 2 end
-- The lost token keeps rivals out too, and Python's `Lock` can still release it by that token.
if current == lost and call('PTTL', lock) > expiry / 3 then return 2 end
call('SET', lock, token, 'PX', expiry)
call('SET', grant, lost_fence .. owner, 'PX', record_ttl)
if current ~= token then remove_entries(lost) end
return 1
