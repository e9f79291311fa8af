-- hand_to.lua: gives the lock to a waiter that was just taken out of the queue, and returns its
-- token; nil if the waiter is dead. All checks come before the first write and the message.

local function hand_to(waiter)
  local expiry, kept, length, channel, id, start =
    string.match(waiter, '^(%d+) (%d+) (%d+) (%S+) (%d+) ()')
  if not expiry then return nil end
  local token = string.sub(waiter, start, start + length - 1)
  local window = string.match(channel, '^-(%d+)')
  if window then
    -- No message reaches it: the lock is kept for it while it counts as alive, and its next poll
    -- takes it.
    local alive_until = call('ZSCORE', seen, waiter) or 0
    local left = alive_until - time[1] * 1000 - math.floor(time[2] / 1000)
    if left <= 0 then
      call('ZREM', seen, waiter)
      return nil
    end
    -- It counts as alive by a clock that may have been set back since. Its entry stays in `seen`,
    -- so that its next poll knows that the lock was kept for it and that the lease begins then.
    call('SET', lock, token, 'PX', math.min(left, tonumber(window)))
    return token
  end
  if is_deserted(channel) then return nil end
  call('SET', lock, token, 'PX', expiry)
  local owner = ' ' .. length .. ' ' .. string.sub(waiter, start)
  --#include fence.lua
  -- If this user may not publish, the waiter finds that it has the lock at its next poll.
  publish(channel, id .. ' ' .. now_us .. ' ' .. fence .. ' ' .. expiry .. ' ' .. length .. ' ' .. token .. lock)
  return token
end
