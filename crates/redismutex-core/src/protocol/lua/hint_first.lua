-- hint_first.lua: sends the holder's remaining lease to the first waiters of two processes. A
-- waiter sleeps until the last lease that it knows of ends, and all waiters of a process die
-- together. If the process `led` was already first, and the lease ends no earlier than before, the
-- second process needs no hint.

local function hint_first(left, led)
  -- How far into the queue the search for a second process goes.
  local SEARCHED = 4000
  left = string.format('%.0f', left)
  local told, from, size = nil, 0, 10
  while from < SEARCHED do
    local waiters = pcall('ZRANGE', queue, string.format('%.0f', from), string.format('%.0f', from + size - 1))
    -- In a moving slot, a queue that was just emptied belongs to the new owner.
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
