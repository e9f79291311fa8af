-- acquire.lua: take the lock, or wait for it in the queue. Idempotent by owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token       owner token of this acquisition
-- ARGV[2] expiry      ms that the lease lasts
-- ARGV[3] owner       the grant record after the fence: " <length of token> <token><label>"
-- ARGV[4] record_ttl  ms for which the grant record is kept
-- ARGV[5] waiter      this acquisition's entry in the queue; absent: do not queue
-- ARGV[6] window      ms for which a polling waiter counts as alive; 0 or absent: it is subscribed
-- ARGV[7] ticket      server time in us at which this waiter first queued; 0 or absent: it has not
--                     yet
-- ARGV[9] first       an earlier entry of this waiter, which `waiter` replaces at the same position
-- returns fence                                granted: the lease lasts for expiry
--         -server time us                      busy
--         {server time us, left ms, place, foreign}
--         busy, to a waiter that has queued before. left: -1 if the record has no expiry; place:
--         how many waiters would notice the holder's death before this one; foreign: 1 if no script
--         granted the lock, so its release wakes no waiter, and 2 if scripts cannot publish
--         {server time us, left ms, place, 0, ms}  the failover pause lasts for another ms
--
-- The common cases come first, with the smallest replies: formatting a reply element costs about as
-- much as a command.

--#include keys.lua
--#include clock.lua
local token, expiry, owner, record_ttl = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local own_entry, window, ticket = ARGV[5], ARGV[6] or '0', ARGV[7] or '0'

local now_us, failure = read_clock()
if failure then return failure end
local found = call('EXISTS', lock, queue)
local holder = found > 0 and try('GET', lock)
if holder and type(holder) == 'table' then return holder end
local queue_exists, is_repeat = found > (holder and 1 or 0), ticket ~= '0'

local first_ticket = ARGV[9] and queue_exists and try('ZSCORE', queue, ARGV[9])
if first_ticket and type(first_ticket) == 'string' then
  local added = try('ZADD', queue, 'NX', first_ticket, own_entry)
  if type(added) == 'table' then return added end
  call('ZREM', queue, ARGV[9])
end

-- It is a grant if the lock is free, or if this token already has it (the reply was lost).
local is_grant, pause_left = not holder or holder == token, nil
if is_grant then
  --#include gate.lua
  pause_left, failure = read_pause(now_us)
  if failure then return failure end
end
if is_grant and not pause_left then
  --#include fence.lua
  if not (holder or queue_exists or is_repeat) then
    local taken = try('SET', lock, token, 'PX', expiry)
    return taken.err and taken or next_fence(grant, now_us, now_us .. owner, record_ttl)
  end
  --#include take_over.lua
  local caller = { token = token, expiry = expiry, owner = owner, record_ttl = record_ttl, entry = own_entry }
  if holder then return confirm_grant(caller, now_us) end
  local reply, successor = grant_in_order(caller, is_repeat, now_us)
  if reply then return reply end
  -- The hand-off may have emptied the queue, which then needs its TTL again.
  holder, queue_exists = successor, false
end

--#include enqueue.lua
if not is_repeat then return begin_waiting(own_entry, window, queue_exists, pause_left, now_us) end
--#include keep_waiting.lua
return keep_waiting(own_entry, window, ticket, holder, call('PTTL', lock), pause_left, now_us)
