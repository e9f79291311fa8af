-- admit.lua: grants a shared lock to the first waiters, in order, until one does not fit.

--#include group.lua
--#include live_waiter.lua

-- Returns true if nobody is left ahead of the queue entry `caller`.
local function admit(group, caller)
  -- One script admits at most this many, so that it does not block the server.
  local MOST = 128
  local admitted, known = 0, {}
  while admitted < MOST do
    local head = call('ZRANGE', queue, '0', '0', 'WITHSCORES')
    local waiter = head[1]
    if not waiter or waiter == caller then return true end
    local waited_us = group.now_us - head[2]
    local token, lease, record_ttl, length, channel, id, named = live_waiter(waiter, waited_us, group.now_us, known)
    -- A dead waiter is removed even if it does not fit, or it would block everyone behind it.
    if token and not fits(group, token) then return false end
    call('ZREM', queue, waiter)
    if token then
      local fence, is_share = give(group, token, string.sub(named, length + 1), lease), string.find(token, SHARE)
      admitted, group.retention = admitted + 1, record_ttl - lease
      if waited_us > SLOW_US then
        local is_no_shorter = group.stored_end and group.now + lease >= group.stored_end
        group.needs_hint, group.former_first = true, not group.needs_hint and is_no_shorter and channel or nil
      end
      if id then
        -- Without the "s", a share asks again, and that request admits the waiters behind it.
        local mark = is_share and admitted < MOST and 's' or ''
        group.messages[#group.messages + 1] = { channel, lease, mark .. id, length, token, group.now_us, fence }
      end
      if not is_share then return false end
    end
  end
  return false
end
