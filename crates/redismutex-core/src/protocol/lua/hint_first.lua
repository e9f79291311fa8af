-- hint_first.lua: tells the first waiter of two processes how long the holder's lease lasts now. A
-- waiter sleeps by the lease that it last heard of, and all waiters of a process die together. If
-- the process `led` was first before, and the lease ends no earlier than it did, the second process
-- needs no hint.

local function hint_first(left, led)
  -- No search for a second process goes deeper into the queue.
  local SEARCHED = 4000
  left = string.format('%.0f', left)
  local told, from, size = nil, 0, 10
  while from < SEARCHED do
    local waiters = pcall('ZRANGE', queue, string.format('%.0f', from), string.format('%.0f', from + size - 1))
    -- In a slot that moves, a queue that was emptied just now is the new owner's to look at.
    if waiters.err then return end
    for _, waiter in ipairs(waiters) do
      local _, _, length, channel, id, start = string.match(waiter, '$QUEUE_ENTRY()')
      if channel and channel ~= told then
        local token = string.sub(waiter, start, start + length - 1)
        local message = id .. ' 0 0 ' .. left .. ' ' .. length .. ' ' .. token .. lock
        if string.sub(channel, 1, 1) ~= '-' then publish(channel, message) end
        if told or channel == led then return end
        told = channel
      end
    end
    if #waiters < size then return end
    from, size = from + size, 500
  end
end
