-- hand_to.lua: grants the lock to `waiter`, the entry that the including script has just removed
-- from the queue, where its score was `ticket`. Sets the local `handed` to the waiter's token, or
-- to nil if the waiter is dead. The lock is set and the grant is published only after all checks
-- have passed.

local lease, kept, length, channel, id, named = string.match(waiter, '$QUEUE_ENTRY(.*)')
local window, handed = channel and string.match(channel, '^-(%d+)'), nil
if window then
  -- A polling waiter gets no message. The lock is reserved while the waiter counts as alive, and
  -- its next poll takes the lock.
  local alive_until = call('ZSCORE', seen, waiter) or 0
  local left = alive_until - time[1] * 1000 - math.floor(time[2] / 1000)
  if left <= 0 then
    call('ZREM', seen, waiter)
  else
    -- Reserve for `window` at most: `left` is too long if the clock was set back. The entry stays
    -- in `seen`, so that the next poll recognises the reservation and starts the lease.
    handed = string.sub(named, 1, length)
    call('SET', lock, handed, 'PX', string.format('%.0f', math.min(left, tonumber(window))))
  end
elseif channel then
  --#include listener.lua
  --#include overdue.lua
  if is_overdue then
    -- If the waiter is alive after all, this hint makes it ask again.
    pcall(PUBLISH, channel, id .. ' 0 0 0 ' .. length .. ' ' .. string.sub(named, 1, length) .. lock)
  elseif not is_deserted then
    handed = string.sub(named, 1, length)
    call('SET', lock, handed, 'PX', lease)
    local record = now_us .. ' ' .. length .. ' ' .. named
    --#include fence.lua
    -- If PUBLISH is denied, the waiter discovers the grant at its next poll.
    pcall(PUBLISH, channel,
      id .. ' ' .. now_us .. ' ' .. fence .. ' ' .. lease .. ' ' .. length .. ' ' .. handed .. lock)
  end
end
