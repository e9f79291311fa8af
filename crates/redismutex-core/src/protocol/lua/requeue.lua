-- requeue.lua: a waiter that queues again, as after a failover, keeps its position.

--#include keys.lua
--#include overdue.lua

-- The score for the entry `own_entry`, whose earlier score was `ticket`.
local function old_score(own_entry, ticket, now_us)
  local _, _, _, _, id = string.match(own_entry, '$QUEUE_ENTRY')
  -- The caller is alive. If this server's clock is ahead, every hand-off would skip its old score.
  return ticket < now_us and not (id and is_overdue(id, now_us - ticket)) and ticket or now_us
end

-- Keeps the bookmark of watchers.lua true after an entry was queued with `score`.
local function lower_bookmark(score)
  try('ZADD', seen, 'XX', 'LT', score, '~bookmark')
end
