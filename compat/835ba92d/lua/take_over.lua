-- take_over.lua: the part of acquire.lua for a lock that is already the caller's, or is free while
-- there are waiters. Returns the fence, or sets `holder` to the waiter that gets the lock.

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
  -- The lock is already ours: a reply or a message was lost, or it was reserved for this polling
  -- waiter (`was_kept`). Only a reservation is shortened, since a lease may have been extended.
  local was_kept, before = me and call('ZREM', seen, me) == 1, call('PTTL', lock)
  if was_kept or before < tonumber(expiry) then call('PEXPIRE', lock, expiry) end
  local fence = granted()
  if was_kept and before > tonumber(expiry) then hint_first(expiry) end
  return fence
end

-- The lock is free without a hand-off (the holder died), so this request does the hand-off.
local deserted, flights
while not holder do
  local head = call('ZRANGE', queue, '0', '0', 'WITHSCORES')
  local waiter, ticket = head[1], head[2]
  --#include newest.lua
  if not waiter or waiter == me then
    local set = pcall('SET', lock, token, 'PX', expiry)
    if set.err then return set end
    if not waiter and has_queued then
      --#include hint_all.lua
    end
    -- The caller leaves the queue first, so that hint_first notifies other waiters instead.
    local fence = granted()
    hint_first(expiry)
    return fence
  end
  call('ZREM', queue, waiter)
  --#include hand_to.lua
  holder = handed
end
-- The hand-off may have emptied the queue, so acquire.lua must set the queue's expiry again.
has_queue = false
-- If this request arrived after a later one of the same token, the caller may be the new holder.
if holder == token then call('PEXPIRE', lock, expiry) end
hint_first(call('PTTL', lock))
if holder == token then return granted() end
