-- take_over.lua: the lock is the caller's already, or free while others wait. Returns the fence, or
-- sets `holder` to the waiter that gets the lock.

--#include waiters.lua
--#include hint_first.lua

local function granted()
  if me then
    call('ZREM', queue, me)
    call('ZREM', seen, me)
  end
  local record = now_us .. owner
  --#include fence.lua
  return fence
end

if holder then
  -- A reply or a message was lost on its way, or the lock was kept for a waiter that polls, for as
  -- long as that counted as alive. This may also be a request that arrives late, after the lease
  -- was extended.
  local was_kept, before = me and call('ZREM', seen, me) == 1, call('PTTL', lock)
  if was_kept or before < tonumber(expiry) then call('PEXPIRE', lock, expiry) end
  local fence = granted()
  if was_kept and before > tonumber(expiry) then hint_first(expiry) end
  return fence
end

-- The holder died: the first to ask runs the hand-off for everybody.
local deserted
while not holder do
  local waiter = call('ZRANGE', queue, '0', '0')[1]
  if not waiter or waiter == me then
    local set = pcall('SET', lock, token, 'PX', expiry)
    if set.err then return set end
    if not waiter and has_queued then
      --#include hint_all.lua
    end
    -- Leave the queue first: the caller must not be one of the two that get a hint.
    local fence = granted()
    hint_first(expiry)
    return fence
  end
  call('ZREM', queue, waiter)
  --#include hand_to.lua
  holder = handed
end
-- The new holder may have been the last waiter.
has_queue = false
-- It may be the caller itself, if this is an earlier request that arrives late.
if holder == token then call('PEXPIRE', lock, expiry) end
hint_first(call('PTTL', lock))
if holder == token then return granted() end
