-- hand_to.lua: grants the lock to a waiter that has just been removed from the queue.

--#include fence.lua
--#include live_waiter.lua

-- Returns the waiter's token and channel, or nil if it is dead. The arguments are `live_waiter`'s.
local function hand_to(waiter, waited_us, now_us, known)
  local handed, lease, record_ttl, length, channel, id, named = live_waiter(waiter, waited_us, now_us, known)
  if not handed then return end
  call('SET', lock, handed, 'PX', lease)
  if id then
    local fence = next_fence(grant, now_us, now_us .. ' ' .. length .. ' ' .. named, record_ttl)
    -- If PUBLISH is denied, the waiter discovers the grant at its next poll.
    publish(channel, lease, id, length, handed, now_us, fence)
  end
  return handed, channel
end
