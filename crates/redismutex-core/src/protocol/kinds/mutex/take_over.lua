-- take_over.lua: grants a lock that is already the caller's, or is free while there are waiters.
-- `caller` has the arguments of acquire.lua: { token, expiry, owner, kept, entry }.

--#include fence.lua
--#include watchers.lua

-- Takes the caller out of the queue, and returns its fence.
local function record_grant(caller, now_us)
  if caller.entry then
    call('ZREM', queue, caller.entry)
    call('ZREM', seen, caller.entry)
  end
  return next_fence(grant, now_us, now_us .. caller.owner, caller.record_ttl)
end

-- The lock is the caller's: a reply or a message was lost, or it was reserved for this polling
-- waiter. Only a reservation is shortened, since a lease may have been extended. Returns the fence.
local function confirm_grant(caller, now_us)
  local was_reserved = caller.entry and call('ZREM', seen, caller.entry) == 1
  local before, expiry = call('PTTL', lock), tonumber(caller.expiry)
  if was_reserved or before < expiry then call('PEXPIRE', lock, caller.expiry) end
  local fence = record_grant(caller, now_us)
  if was_reserved and before > expiry then hint_first(expiry) end
  return fence
end

-- The holder has died, so this request does the hand-off. Returns the caller's reply, or else nil
-- and the token of the waiter that gets the lock.
local function grant_in_order(caller, is_repeat, now_us)
  --#include hand_to.lua
  --#include newest.lua
  local known, flights, holder = {}, {}, nil
  while not holder do
    local head = call('ZRANGE', queue, '0', '0', 'WITHSCORES')
    local waiter, ticket = head[1], head[2]
    if waiter and string.find(waiter, '$QUEUE_ENTRY~flight:') then waiter, ticket = newest_flight(flights) end
    if not waiter or waiter == caller.entry then
      local set = try('SET', lock, caller.token, 'PX', caller.expiry)
      if set.err then return set end
      if not waiter and is_repeat then
        --#include hint_all.lua
        hint_all(caller.entry)
      end
      -- The caller leaves the queue first, so that hint_first notifies other waiters instead.
      local fence = record_grant(caller, now_us)
      hint_first(caller.expiry)
      return fence
    end
    call('ZREM', queue, waiter)
    holder = hand_to(waiter, now_us - ticket, now_us, known)
  end
  -- If this request arrived after a later one of the same token, the caller may be the new holder.
  if holder == caller.token then call('PEXPIRE', lock, caller.expiry) end
  hint_first(call('PTTL', lock))
  return holder == caller.token and record_grant(caller, now_us), holder
end
