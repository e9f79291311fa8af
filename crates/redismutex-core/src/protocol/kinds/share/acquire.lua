-- share/acquire.lua: take a share of the lock, or wait for it in the mutex's queue. Idempotent by
-- owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] to ARGV[7] as in the mutex's acquire.lua
-- returns what that script returns; `left` is the time until the first holder's lease ends
--
-- It has three stages. A free lock without waiters is taken like a mutex. Otherwise the caller
-- joins the holders if it is first in line and fits. Otherwise it waits. A part shares no variable
-- with this script but the keys: it only defines the functions that follow its include.

--#include keys.lua
--#include clock.lua
--#include gate.lua
local token, expiry, owner, record_ttl = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local own_entry, window, ticket = ARGV[5], ARGV[6] or '0', ARGV[7] or '0'

local now_us, failure = read_clock()
if failure then return failure end
local found = call('EXISTS', lock, queue)
local holder = found > 0 and try('GET', lock)
if holder and type(holder) == 'table' then return holder end
local queue_exists = found > (holder and 1 or 0)
local is_repeat = ticket ~= '0'

-- Joining a group needs the failover check too: the server may have forgotten other holders.
local pause_left, refusal = read_pause(now_us)
if refusal then return refusal end

-- Take a free lock.
if not (holder or queue_exists or is_repeat or pause_left) then
  --#include fence.lua
  local taken = try('SET', lock, token, 'PX', expiry)
  return taken.err and taken or next_fence(grant, now_us, now_us .. owner, record_ttl)
end

-- Join the holders.
--#include admit.lua
local group = load_group(holder, now_us)
group.retention = record_ttl - expiry
if not pause_left then
  local is_ours = holds(group, token)
  -- A waiter that was taken for dead, or forgotten in a failover, returns to its old position.
  if is_repeat and queue_exists and not is_ours then
    --#include requeue.lua
    local score = old_score(own_entry, ticket, now_us)
    if call('ZADD', queue, 'NX', score, own_entry) == 1 then lower_bookmark(score) end
  end
  local is_first = is_ours or not queue_exists or admit(group, own_entry)
  -- If this request arrived after a later one of the same token, `admit` may have granted that.
  if is_ours or (is_first and fits(group, token)) or (group.new_owner and holds(group, token)) then
    local fence = give(group, token, label_of(owner, token), expiry)
    if own_entry then
      call('ZREM', queue, own_entry)
      -- A share that was reserved for this polling waiter may last longer than the lease.
      local was_reserved = call('ZREM', seen, own_entry) == 1 and is_ours
      if was_reserved then replace_lease(group, token, expiry) end
    end
    if queue_exists then
      admit(group)
      group.needs_hint = true
      group.former_first = nil
    elseif is_repeat and not is_ours then
      --#include hint_all.lua
      hint_all(own_entry)
    end
    save(group, queue_exists)
    return fence
  end
end
save(group, queue_exists)

-- Wait.
--#include enqueue.lua
if not is_repeat then
  -- `admit` may have emptied the queue, so its TTL is set again. A longer one stays, because it
  -- belongs to the bookmark (see watchers.lua).
  local has_bookmark = queue_exists and call('PTTL', queue) > tonumber(QUEUE_KEPT_MS)
  return begin_waiting(own_entry, window, has_bookmark, pause_left, now_us)
end
--#include keep_waiting.lua
return keep_waiting(own_entry, window, ticket, group.holder, first_lease_left(group), pause_left, now_us)
