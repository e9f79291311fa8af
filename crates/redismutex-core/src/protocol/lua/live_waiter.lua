-- live_waiter.lua: decides whether a waiter is alive.

--#include keys.lua
--#include listener.lua

-- Returns nil for a dead waiter. Otherwise returns its token, the lease to give it, and the other
-- fields of its entry. A polling waiter has no `id`, because it gets no message: the lock is only
-- reserved until its next poll is overdue. `known` is for `has_listener`.
local function live_waiter(waiter, waited_us, now_us, known)
  local lease, record_ttl, length, channel, id, named = string.match(waiter, '$QUEUE_ENTRY(.*)')
  if not channel then return end
  -- The name of a real channel is longer, which saves each hand-off a call.
  local token, window = string.sub(named, 1, length), #channel < 20 and string.match(channel, '^-(%d+)')
  if window then
    local left = (call('ZSCORE', seen, waiter) or 0) - string.sub(now_us, 1, -4)
    if left <= 0 then
      call('ZREM', seen, waiter)
      return
    end
    -- `left` is too long if the clock was set back. The entry stays in `seen`, so that the next
    -- poll recognises the reservation and starts the lease.
    left = math.min(left, tonumber(window))
    return token, string.format('%.0f', left), record_ttl - lease + left, length, channel, nil, named
  end
  local is_alive = has_listener(channel, known)
  if waited_us > SLOW_US then
    --#include overdue.lua
    if is_overdue(id, waited_us) then
      -- If the waiter is alive after all, this hint makes it ask again.
      publish(channel, '0', id, length, token)
      return
    end
  end
  if is_alive then return token, lease, record_ttl, length, channel, id, named end
end
