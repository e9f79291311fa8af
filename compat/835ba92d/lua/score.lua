-- score.lua: sets the local `score`, with which the caller's entry `me` is added to the queue. A
-- waiter that queues again, as after a failover, keeps its position: `ticket` is its old score.

local score = now_us
if has_queued and ticket < now_us then
  local _, _, _, _, id = string.match(me, '$QUEUE_ENTRY')
  --#include overdue.lua
  -- The caller is alive. If this server's clock is ahead, every hand-off would skip its old score.
  if not is_overdue then score = ticket end
end
