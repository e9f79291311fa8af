-- hint_first.lua: tells waiters that the holder's lease ends in `left` ms, so that they wake then.
-- It tells the first waiter of each of two processes, because the waiters of a process die
-- together. `led` is the channel of the process that was first before, and is passed only if the
-- lease ends no earlier than before. If that process is still first, the second needs no message.

local function hint_first(left, led)
  -- How many waiters are searched for a second process.
  local SEARCHED = 4000
  left = string.format('%.0f', left)
  local told, from, size = nil, 0, 10
  while from < SEARCHED do
    local waiters = pcall('ZRANGE', queue, string.format('%.0f', from), string.format('%.0f', from + size - 1))
    -- ZRANGE fails in a migrating slot if the queue was just emptied: its key counts as moved.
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
