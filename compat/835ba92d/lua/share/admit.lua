-- admit.lua: defines `admit`, which grants the lock to the first waiters, in order, until one does
-- not fit. Needs group.lua.

-- Returns true if nobody is left ahead of the queue entry `caller`.
local function admit(caller)
  -- One script admits at most this many, so that it does not block the server.
  local MOST = 128
  -- A waiter that has queued for longer than this knows its position, and sleeps accordingly.
  local SLOW_US = 250000
  local admitted, listening, deserted = 0, {}, nil
  while admitted < MOST do
    local head = call('ZRANGE', queue, '0', '0', 'WITHSCORES')
    local waiter, ticket = head[1], head[2]
    if not waiter or waiter == caller then return true end
    local lease, kept, length, channel, id, named = string.match(waiter, '$QUEUE_ENTRY(.*)')
    local token = channel and string.sub(named, 1, tonumber(length))
    local wanted_retention = channel and kept - lease
    local window, is_alive = channel and string.match(channel, '^-(%d+)'), listening[channel or '']
    --#include overdue.lua
    if window then
      -- A polling waiter gets no message. Its share is reserved until its next poll is overdue.
      local left = (call('ZSCORE', seen, waiter) or 0) - now
      is_alive, lease = left > 0, text(math.min(left, tonumber(window)))
    elseif is_overdue then
      -- If the waiter is alive after all, this hint makes it ask again.
      is_alive = false
      publish(channel, id .. ' 0 0 0 ' .. length .. ' ' .. token .. lock)
    elseif channel and not is_alive then
      --#include listener.lua
      is_alive = not is_deserted
      listening[channel] = is_alive
    end
    -- A dead waiter is removed even if it does not fit, or it would block everyone behind it.
    if is_alive and not fits(token) then return false end
    call('ZREM', queue, waiter)
    if is_alive then
      local fence, is_share = give(token, string.sub(named, length + 1), lease), string.find(token, SHARE)
      admitted, retention = admitted + 1, wanted_retention
      if now_us - ticket > SLOW_US then
        led = not needs_hint and stored_end and now + lease >= stored_end and channel or nil
        needs_hint = true
      end
      if not window then
        -- Without the "s", a share asks again, and that request admits the waiters behind it.
        local mark = is_share and admitted < MOST and 's' or ''
        messages[#messages + 1] = channel
        messages[#messages + 1] = mark .. id .. ' ' .. now_us .. ' ' .. fence .. ' ' .. lease .. ' '
          .. length .. ' ' .. token .. lock
      end
      if not is_share then return false end
    elseif window then
      call('ZREM', seen, waiter)
    end
  end
  return false
end
