-- adopt.lua: take over a lock that its holder gave away by its owner token, which then is nobody's:
-- two processes that were given the same token cannot both have the lock. Never makes a record that
-- is gone. Idempotent by the new owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token   owner token of the new holder
-- ARGV[2] expiry  ms that the lease lasts
-- ARGV[3] owner   what follows the fence in the grant record: " <length of token> <token><label>"
-- ARGV[4] kept    ms that the last fence is kept
-- ARGV[5] giver   owner token under which the lock stands
-- returns fence              ours: the lease lasts for expiry
--         -server time us    somebody else's, or nobody's
--         {server time us, 0, 0, 0, ms}  ours only after the server has settled

--#include keys.lua
--#include clock.lua
local record, kept = now_us .. ARGV[3], ARGV[4]

-- First a write: a replica, whose data may be old, refuses it instead of answering.
local written = pcall('PEXPIRE', grant, kept)
if type(written) == 'table' then return written end
local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
local is_given = holder == ARGV[5] or holder == ARGV[1]
if not is_given then return '-' .. now_us end

-- The record may be from before a grant that this server has forgotten.
local settles = nil
--#include gate.lua
if settles then return { now_us, 0, 0, 0, settles } end

local before, expiry = call('PTTL', lock), ARGV[2]
-- This request may arrive late, after the lease was extended.
if holder == ARGV[1] and before > tonumber(expiry) then expiry = string.format('%.0f', before) end
local set = pcall('SET', lock, ARGV[1], 'PX', expiry)
if set.err then return set end
-- With a new fence a store can tell the giver's late writes from those of the new holder.
--#include fence.lua
--#include waiters.lua
--#include hint_first.lua
if before < 0 or before > tonumber(expiry) then hint_first(expiry) end
return fence
