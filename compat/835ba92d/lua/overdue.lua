-- overdue.lua: sets the local `is_overdue` if a waiter's block time ended over a second ago.
-- Such a waiter would have left the queue, so its host is gone even if it is still subscribed. The
-- including script supplies `now_us`, and the waiter's `id` (nil if malformed) and `ticket`.

-- The id is cut as text, because it has more digits than a Lua number keeps.
local is_overdue = id and #id > 14 and now_us - ticket > (string.sub(id, 1, -15) + 1) * 1000000
