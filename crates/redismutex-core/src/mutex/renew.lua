-- renew.lua: let the lease last for expiry at least. Never makes a record that is gone.
--
-- A renewal that arrives late, over another connection than an extension, must not cut that short.
--
-- KEYS[1] lock, KEYS[2] grant (see keys.lua)
-- ARGV[1] token   owner token of the holder
-- ARGV[2] expiry  ms from now
-- ARGV[3] kept    ms that the last fence is kept
-- returns 1 it lasts for expiry at least, 0 not ours

local holder = redis.pcall('GET', KEYS[1])
if type(holder) == 'table' then return holder end
-- Before any answer a write: a replica, whose data may be old, refuses it. Where the lock is gone,
-- the expiry of the grant record goes on telling restore.lua how long ago the holder was here.
local written = holder and redis.pcall('PEXPIRE', KEYS[2], ARGV[3]) or redis.pcall('DEL', KEYS[1])
if type(written) == 'table' then return written end
if holder ~= ARGV[1] then return 0 end
-- Always a write: replicas that acknowledge it have the lock, too.
redis.call('PEXPIRE', KEYS[1], math.max(redis.call('PTTL', KEYS[1]), ARGV[2]))
return 1
