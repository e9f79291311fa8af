-- lock_only.lua: all mutex operations on the lock key alone, for a user who may not touch the other
-- keys, and for a cluster slot that is being migrated. There is no queue, so waiters poll. The
-- fence is the server's time. If scripts may not call TIME, a grant returns 'OK' instead.
--
-- KEYS[1] lock    the lock record
-- ARGV[1] verb    acquire, adopt, renew, extend, release or inspect
-- ARGV[2] token   owner token
-- ARGV[3] expiry  ms
-- ARGV[4]         adopt: `giver`, the lock's current owner token; extend: `seen_end`, as in
--                 extend.lua
-- returns what the script of that verb returns

-- Redis 6 needs this to write after it has read the clock; newer servers do it anyway.
if redis.replicate_commands then redis.replicate_commands() end
local lock, verb, token, expiry = KEYS[1], ARGV[1], ARGV[2], ARGV[3]
--#include calls.lua
--#include clock.lua
--#include role.lua

local holder = try('GET', lock)
if type(holder) == 'table' then return holder end
local now_us = read_clock()
if verb == 'inspect' then return { now_us or 0, holder, call('PTTL', lock), false, 0, {} } end

local _, refusal = read_replication()
if refusal then return refusal end
local is_ours = holder == token

-- Only `extend` may shorten the holder's lease. The others write even a lease that is long enough,
-- so that a replica refuses instead of answering from stale data.
local function lengthened()
  return string.format('%.0f', math.max(tonumber(expiry), call('PTTL', lock)))
end

local function take(is_free)
  if not (is_free or is_ours) then return { now_us or 0, call('PTTL', lock), 0, 1 } end
  local set = try('SET', lock, token, 'PX', is_ours and lengthened() or expiry)
  return set.err and set or now_us or 'OK'
end

if verb == 'acquire' then return take(not holder) end
if verb == 'adopt' then
  local giver = ARGV[4]
  return take(holder == giver)
end
if not is_ours then return 0 end
if verb == 'release' then return try('DEL', lock) end
if verb == 'renew' then return try('PEXPIRE', lock, lengthened()) end

--#include stale_cut.lua
local seen_end = tonumber(ARGV[4])
return unseen_end(seen_end, call('PTTL', lock), expiry) or try('PEXPIRE', lock, expiry)
