-- overdue.lua: recognises the waiter of a vanished host, whose subscription may still stand.

-- Whether the block time in `id` ended over a second ago. A live waiter would have left the queue.
local function is_overdue(id, waited_us)
  -- The id is cut as text, because it has more digits than a Lua number keeps.
  return #id > 14 and waited_us > (string.sub(id, 1, -15) + 1) * 1000000
end
