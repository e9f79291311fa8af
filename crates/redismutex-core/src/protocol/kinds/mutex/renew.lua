-- renew.lua: let the lease last for expiry at least. Never makes a record that is gone.
--
-- A renewal that arrives late, over another connection than an extension, must not cut that short.
--
-- KEYS[1] lock, KEYS[2] grant (see keys.lua)
-- ARGV[1] token   owner token of the holder
-- ARGV[2] expiry  ms from now
-- ARGV[3] kept    ms that the last fence is kept
-- returns 1 it lasts for expiry at least, 0 not ours

-- First a write: a replica, whose data may be old, refuses it instead of answering.
local kept = redis.pcall('PEXPIRE', KEYS[2], ARGV[3])
if type(kept) == 'table' then return kept end
--#include role.lua
local holder = redis.pcall('GET', KEYS[1])
if type(holder) == 'table' then return holder end
if holder ~= ARGV[1] then return 0 end
-- Always a write: replicas that acknowledge it have the lock, too.
local lasts = math.max(redis.call('PTTL', KEYS[1]), tonumber(ARGV[2]))
redis.call('PEXPIRE', KEYS[1], string.format('%.0f', lasts))
return 1
