-- take_over.lua: the lock is already the caller's, or is free while there are waiters. Returns the
-- fence, or sets `holder` to the waiter that gets the lock.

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
  -- A reply or a message was lost, or the lock was reserved for this polling waiter. The request
  -- may also be a late one that arrives after an extension.
  local was_kept, before = me and call('ZREM', seen, me) == 1, call('PTTL', lock)
  if was_kept or before < tonumber(expiry) then call('PEXPIRE', lock, expiry) end
  local fence = granted()
  if was_kept and before > tonumber(expiry) then hint_first(expiry) end
  return fence
end

-- The holder died, so this request runs the hand-off.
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
-- The new holder may be the caller, if this is an earlier request that arrives late.
if holder == token then call('PEXPIRE', lock, expiry) end
hint_first(call('PTTL', lock))
if holder == token then return granted() end
