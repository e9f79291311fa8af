-- lock_only.lua: all mutex operations on the lock key alone, for a user who may not touch the other
-- keys, and for a cluster slot that is being migrated. There is no queue, so waiters poll. The
-- fence is the server's time. If scripts may not call TIME, a grant returns 'OK' instead.
--
-- KEYS[1] lock    the lock record
-- ARGV[1] verb    acquire, adopt, renew, extend, release or inspect
-- ARGV[2] token   owner token
-- ARGV[3] expiry  ms
-- ARGV[4] giver   adopt: the current owner token of the lock; extend: as extend.lua's seen_end
-- returns what the script of that verb returns

-- Redis 6 needs this to write after it has read the clock; newer servers do it anyway.
if redis.replicate_commands then redis.replicate_commands() end
local lock, verb, token, expiry, giver = KEYS[1], ARGV[1], ARGV[2], ARGV[3], ARGV[4]
--#include calls.lua
--#include clock.lua
--#include role.lua

local holder = try('GET', lock)
if type(holder) == 'table' then return holder end
local now_us = read_clock()
if verb == 'inspect' then return { now_us or 0, holder, call('PTTL', lock), false, 0, {} } end
local _, refusal = read_replication()
if refusal then return refusal end
-- Every success follows a write, so that a replica refuses instead of answering from stale data.
if holder == token and verb ~= 'extend' then
  -- Only `extend` may shorten the lease.
  expiry = string.format('%.0f', math.max(tonumber(expiry), call('PTTL', lock)))
end
if verb == 'acquire' or verb == 'adopt' then
  local is_free = not holder and verb == 'acquire' or verb == 'adopt' and holder == giver
  if not is_free and holder ~= token then return { now_us or 0, call('PTTL', lock), 0, 1 } end
  local set = try('SET', lock, token, 'PX', expiry)
  return set.err and set or now_us or 'OK'
end
if holder ~= token then return 0 end
if verb == 'release' then return try('DEL', lock) end
--#include stale_cut.lua
return unseen_end(tonumber(giver), call('PTTL', lock), expiry) or try('PEXPIRE', lock, expiry)
