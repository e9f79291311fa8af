-- hand_to.lua: gives the lock to `waiter`, which was just taken out of the queue. Defines `handed`,
-- its token; nil if the waiter is dead. All checks come before the first write and the message.

local lease, kept, length, channel, id, named = string.match(waiter, '$QUEUE_ENTRY(.*)')
local window, handed = channel and string.match(channel, '^-(%d+)'), nil
if window then
  -- No message reaches it: the lock is kept for it while it counts as alive, and its next poll
  -- takes it.
  local alive_until = call('ZSCORE', seen, waiter) or 0
  local left = alive_until - time[1] * 1000 - math.floor(time[2] / 1000)
  if left <= 0 then
    call('ZREM', seen, waiter)
  else
    -- It counts as alive by a clock that may have been set back since. Its entry stays in `seen`,
    -- so that its next poll knows that the lock was kept for it and that the lease begins then.
    handed = string.sub(named, 1, length)
    call('SET', lock, handed, 'PX', string.format('%.0f', math.min(left, tonumber(window))))
  end
elseif channel then
  --#include listener.lua
  if not is_deserted then
    handed = string.sub(named, 1, length)
    call('SET', lock, handed, 'PX', lease)
    local record = now_us .. ' ' .. length .. ' ' .. named
    --#include fence.lua
    -- If this user may not publish, the waiter finds that it has the lock at its next poll.
    pcall(PUBLISH, channel,
      id .. ' ' .. now_us .. ' ' .. fence .. ' ' .. lease .. ' ' .. length .. ' ' .. handed .. lock)
  end
end
