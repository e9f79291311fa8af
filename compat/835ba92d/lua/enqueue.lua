-- enqueue.lua: the end of an acquire that was not granted. Queues the waiter `me`, if there is one,
-- and returns the busy reply. `holder_left` is the time until the lock may become free without a
-- release; nil: until the lock key expires.

local added, size = 0, 0
if me then
  -- The TTL of the queue is longer than any live waiter sleeps between two attempts.
  local QUEUE_KEPT_MS = '120000'
  --#include score.lua
  added = pcall('ZADD', queue, 'NX', score, me)
  if type(added) == 'table' then return added end
  if window ~= '0' then
    local now_ms = time[1] * 1000 + math.floor(time[2] / 1000)
    call('ZREMRANGEBYSCORE', seen, '-inf', string.format('%.0f', now_ms - QUEUE_KEPT_MS))
    call('ZADD', seen, string.format('%.0f', now_ms + window), me)
    call('PEXPIRE', seen, QUEUE_KEPT_MS)
  end
  if has_queued then size = call('ZCARD', queue) end
  -- A longer TTL says that the queue has a bookmark (see watchers.lua).
  if size > 20 and call('PTTL', queue) > tonumber(QUEUE_KEPT_MS) then
    -- If the clock was set back, even a new ticket may be below it. The second request notices.
    local head = added == 0 and call('ZRANGE', queue, '0', '0')[1]
    local CHANNEL = '^%d+ %d+ %d+ (%S+)'
    if not head or string.match(head, CHANNEL) ~= string.match(me, CHANNEL) then
      --#include bookmark.lua
    end
  elseif has_queued or not has_queue then
    call('PEXPIRE', queue, QUEUE_KEPT_MS)
  end
else
  -- A write without effect, so that a replica refuses instead of answering from stale data.
  local written = pcall('ZREM', seen, '')
  if type(written) == 'table' then return written end
end
if not has_queued then return pause_left and { now_us, pause_left, 0, 0, pause_left } or '-' .. now_us end

--#include waiters.lua
--#include place.lua
if added == 1 and size == 1 then
  --#include hint_all.lua
end
local rank, left, foreign = call('ZRANK', queue, me), holder_left or call('PTTL', lock), 0
if rank > 1 then rank = bury_dead() end
-- Some of the waiters that ask again advance the bookmark, so that a holder finds little to search.
if added == 0 and rank > 0 and rank % 32 == 0 then
  --#include watchers.lua
  watchers(nil, 100)
end
if pause_left then return { now_us, math.max(left, pause_left), place_of(rank), 0, pause_left } end
-- An ACL may refuse a script's PUBLISH, and so does a sharded service behind one address. The
-- channel of this test has no subscriber.
local tested = window == '0' and publish((channel_of(me) or '') .. ':test', '')
if type(tested) == 'table' then
  foreign = 2
elseif rank <= 2 then
  local last = pcall('GET', grant)
  local _, _, start = string.match(type(last) == 'string' and last or '', '$GRANT_RECORD()')
  if not start or string.sub(last, start, start + #holder - 1) ~= holder then foreign = 1 end
end
return { now_us, left, place_of(rank), foreign }
