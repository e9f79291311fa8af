-- keep_waiting.lua: answers a waiter that has queued before, and asks again.

--#include enqueue.lua
--#include place.lua
--#include requeue.lua

-- Returns the busy reply. `left` is the time until the lock may become free without a release.
local function keep_waiting(own_entry, window, ticket, holder, left, pause_left, now_us)
  local score = old_score(own_entry, ticket, now_us)
  local added, failure = enqueue(own_entry, window, score, now_us)
  if failure then return failure end
  local size = call('ZCARD', queue)
  -- A longer TTL says that the queue has a bookmark (see watchers.lua).
  if size > 20 and call('PTTL', queue) > tonumber(QUEUE_KEPT_MS) then
    -- If the clock was set back, even a new ticket may be below it. The second request notices.
    local head = added == 0 and call('ZRANGE', queue, '0', '0')[1]
    if not head or channel_of(head) ~= channel_of(own_entry) then lower_bookmark(score) end
  else
    call('PEXPIRE', queue, QUEUE_KEPT_MS)
  end
  if added == 1 and size == 1 then
    --#include hint_all.lua
    hint_all(own_entry)
  end

  local rank, foreign = call('ZRANK', queue, own_entry), 0
  if rank > 1 then rank = bury_dead(own_entry) end
  -- Some waiters advance the bookmark, so that a holder finds little to search.
  if added == 0 and rank > 0 and rank % 32 == 0 then
    --#include watchers.lua
    watchers(nil, 100)
  end
  if pause_left then return { now_us, math.max(left, pause_left), place_of(own_entry, rank), 0, pause_left } end
  --#include publish.lua
  -- An ACL may refuse a script's PUBLISH, and so does a sharded service behind one address. The
  -- channel of this test has no subscriber.
  if window == '0' and type(publish((channel_of(own_entry) or '') .. ':test')) == 'table' then
    foreign = 2
  elseif rank <= 2 then
    --#include last_grant.lua
    if select(2, last_grant()) ~= holder then foreign = 1 end
  end
  return { now_us, left, place_of(own_entry, rank), foreign }
end
