-- share/acquire.lua: take a share of the lock, or wait for it in the mutex's queue. Idempotent by
-- owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] to ARGV[7] as in the mutex's acquire.lua
-- returns what that script returns; `left` is the time until the first holder's lease ends

--#include keys.lua
--#include clock.lua
local token, expiry, owner, kept = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local me, window, ticket = ARGV[5], ARGV[6] or '0', ARGV[7] or '0'

local found = call('EXISTS', lock, queue)
local holder = found > 0 and pcall('GET', lock)
if holder and type(holder) == 'table' then return holder end
local has_queue, has_queued = found > (holder and 1 or 0), ticket ~= '0'

-- Joining a group needs the failover check too: the server may have forgotten other holders.
local pause_left = nil
--#include gate.lua
if not (holder or has_queue or has_queued or pause_left) then
  local taken = pcall('SET', lock, token, 'PX', expiry)
  if taken.err then return taken end
  local record = now_us .. owner
  --#include fence.lua
  return fence
end

--#include group.lua
retention = kept - expiry
if not pause_left then
  --#include admit.lua
  local is_ours = holds(token)
  -- A waiter that was taken for dead, or forgotten in a failover, returns to its old position.
  if has_queued and has_queue and not is_ours then
    --#include score.lua
    if call('ZADD', queue, 'NX', score, me) == 1 then
      --#include bookmark.lua
    end
  end
  local is_first = is_ours or not has_queue or admit(me)
  -- If this request arrived after a later one of the same token, `admit` may have granted that.
  if is_ours or (is_first and fits(token)) or (new_owner and holds(token)) then
    local fence = give(token, string.sub(string.match(owner, '^ %d+ (.*)'), #token + 1), expiry)
    if me then
      call('ZREM', queue, me)
      -- A share that was reserved for this polling waiter may last longer than the lease.
      local was_kept = call('ZREM', seen, me) == 1 and is_ours
      if was_kept then replace_lease(token, expiry) end
    end
    if has_queue then
      admit()
      needs_hint, led = true, nil
    elseif has_queued and not is_ours then
      --#include hint_all.lua
    end
    save()
    return fence
  end
end
save()
-- `admit` may have emptied the queue, so enqueue.lua must set the queue's expiry again. A longer
-- expiry stays, because it belongs to the bookmark (see watchers.lua).
has_queue = has_queue and call('PTTL', queue) > 120000
local holder_left = has_queued and first_lease_left()
--#include enqueue.lua
