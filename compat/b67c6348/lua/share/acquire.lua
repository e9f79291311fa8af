-- share/acquire.lua: take a share of the lock, or wait for it in the mutex's queue. Idempotent by
-- owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] to ARGV[7] as in the mutex's acquire.lua
-- returns what that script returns; `left` is the time until the first holder's lease ends

--#include keys.lua
--#include clock.lua
--#include gate.lua
local token, expiry, owner, kept = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local me, window, ticket = ARGV[5], ARGV[6] or '0', ARGV[7] or '0'

local now_us, failure = read_clock()
if failure then return failure end
local found = call('EXISTS', lock, queue)
local holder = found > 0 and try('GET', lock)
if holder and type(holder) == 'table' then return holder end
local queue_exists, is_repeat = found > (holder and 1 or 0), ticket ~= '0'

-- Joining a group needs the failover check too: the server may have forgotten other holders.
local pause_left, refusal = read_pause(now_us)
if refusal then return refusal end
if not (holder or queue_exists or is_repeat or pause_left) then
  --#include fence.lua
  local taken = try('SET', lock, token, 'PX', expiry)
  return taken.err and taken or next_fence(grant, now_us, now_us .. owner, kept)
end

--#include admit.lua
local group = load_group(holder, now_us)
group.retention = kept - expiry
if not pause_left then
  local is_ours = holds(group, token)
  -- A waiter that was taken for dead, or forgotten in a failover, returns to its old position.
  if is_repeat and queue_exists and not is_ours then
    --#include requeue.lua
    local score = old_score(me, ticket, now_us)
    if call('ZADD', queue, 'NX', score, me) == 1 then lower_bookmark(score) end
  end
  local is_first = is_ours or not queue_exists or admit(group, me)
  -- If this request arrived after a later one of the same token, `admit` may have granted that.
  if is_ours or (is_first and fits(group, token)) or (group.new_owner and holds(group, token)) then
    local fence = give(group, token, label_of(owner, token), expiry)
    if me then
      call('ZREM', queue, me)
      -- A share that was reserved for this polling waiter may last longer than the lease.
      local was_reserved = call('ZREM', seen, me) == 1 and is_ours
      if was_reserved then replace_lease(group, token, expiry) end
    end
    if queue_exists then
      admit(group)
      group.needs_hint, group.led = true, nil
    elseif is_repeat and not is_ours then
      --#include hint_all.lua
      hint_all(me)
    end
    save(group, queue_exists)
    return fence
  end
end
save(group, queue_exists)

--#include enqueue.lua
if not is_repeat then
  -- `admit` may have emptied the queue, so its TTL is set again. A longer one stays, because it
  -- belongs to the bookmark (see watchers.lua).
  local has_bookmark = queue_exists and call('PTTL', queue) > tonumber(QUEUE_KEPT_MS)
  return begin_waiting(me, window, has_bookmark, pause_left, now_us)
end
--#include keep_waiting.lua
return keep_waiting(me, window, ticket, group.holder, first_lease_left(group), pause_left, now_us)
