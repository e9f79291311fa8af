-- adopt.lua: take over a lock whose holder has passed on its owner token. The token is replaced, so
-- two processes that were given the same token cannot both get the lock. Never recreates an expired
-- lock. Idempotent by the new owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token   owner token of the new holder
-- ARGV[2] expiry  ms that the lease lasts
-- ARGV[3] owner   the grant record after the fence: " <length of token> <token><label>"
-- ARGV[4] kept    ms for which the grant record is kept
-- ARGV[5] giver   current owner token of the lock
-- returns fence              ours: the lease lasts for expiry
--         -server time us    the lock has another token, or is free
--         {server time us, 0, 0, 0, ms}  refused until the failover pause ends in ms

--#include keys.lua
--#include clock.lua
local record, kept = now_us .. ARGV[3], ARGV[4]

-- Write first, so that a replica refuses instead of answering from stale data.
local written = pcall('PEXPIRE', grant, kept)
if type(written) == 'table' then return written end
local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
local is_given = holder == ARGV[5] or holder == ARGV[1]
if not is_given then return '-' .. now_us end

-- During a failover pause the giver may not be the holder: the server may have lost a later grant.
local pause_left = nil
--#include gate.lua
if pause_left then return { now_us, 0, 0, 0, pause_left } end

local before, expiry = call('PTTL', lock), ARGV[2]
-- If this is a repeated request that arrives after an extension, keep the longer lease.
if holder == ARGV[1] and before > tonumber(expiry) then expiry = string.format('%.0f', before) end
local set = pcall('SET', lock, ARGV[1], 'PX', expiry)
if set.err then return set end
-- A new fence lets a store distinguish the giver's late writes from those of the new holder.
--#include fence.lua
--#include waiters.lua
--#include hint_first.lua
if before < 0 or before > tonumber(expiry) then hint_first(expiry) end
return fence
