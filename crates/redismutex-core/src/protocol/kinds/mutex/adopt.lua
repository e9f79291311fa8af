-- adopt.lua: take over a lock whose holder has passed on its owner token. The token is replaced, so
-- two processes that were given the same token cannot both get the lock. Never recreates an expired
-- lock. Idempotent by the new owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token       owner token of the new holder
-- ARGV[2] expiry      ms that the lease lasts
-- ARGV[3] owner       the grant record after the fence: " <length of token> <token><label>"
-- ARGV[4] record_ttl  ms for which the grant record is kept
-- ARGV[5] giver       current owner token of the lock
-- returns fence              ours: the lease lasts for expiry
--         -server time us    the lock has another token, or is free
--         {server time us, 0, 0, 0, ms}  refused until the failover pause ends in ms

--#include keys.lua
--#include clock.lua
--#include touch.lua

local now_us, failure = read_clock()
if failure then return failure end
local holder = try('GET', lock)
local is_given = holder == ARGV[5] or holder == ARGV[1]
failure = touch_record(grant, ARGV[4], is_given) or type(holder) == 'table' and holder
if failure then return failure end
if not is_given then return '-' .. now_us end

--#include gate.lua
-- During a failover pause the giver may not be the holder: the server may have lost a later grant.
local pause_left, refusal = read_pause(now_us)
if refusal then return refusal end
if pause_left then return { now_us, 0, 0, 0, pause_left } end

local before, expiry = call('PTTL', lock), ARGV[2]
-- If this is a repeated request that arrives after an extension, keep the longer lease.
if holder == ARGV[1] and before > tonumber(expiry) then expiry = string.format('%.0f', before) end
local set = try('SET', lock, ARGV[1], 'PX', expiry)
if set.err then return set end
--#include fence.lua
--#include watchers.lua
-- A new fence lets a store distinguish the giver's late writes from those of the new holder.
local fence = next_fence(grant, now_us, now_us .. ARGV[3], ARGV[4])
if before < 0 or before > tonumber(expiry) then hint_first(expiry) end
return fence
