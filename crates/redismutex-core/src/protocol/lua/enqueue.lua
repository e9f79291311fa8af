-- enqueue.lua: the end of an acquire that was not granted.

--#include keys.lua

-- Adds `own_entry`, if there is one, with `score`. Returns 1 if it is new, and otherwise 0.
local function enqueue(own_entry, window, score, now_us)
  -- Without an entry this is a write without effect, so that a replica refuses.
  local added = own_entry and try('ZADD', queue, 'NX', score, own_entry) or try('ZREM', seen, '')
  if type(added) == 'table' then return nil, added end
  if own_entry and window ~= '0' then
    local now_ms = string.sub(now_us, 1, -4)
    call('ZREMRANGEBYSCORE', seen, '-inf', string.format('%.0f', now_ms - QUEUE_KEPT_MS))
    call('ZADD', seen, string.format('%.0f', now_ms + window), own_entry)
    call('PEXPIRE', seen, QUEUE_KEPT_MS)
  end
  return added
end

-- Queues a new waiter, and returns its reply.
local function begin_waiting(own_entry, window, queue_has_ttl, pause_left, now_us)
  local _, failure = enqueue(own_entry, window, now_us, now_us)
  if failure then return failure end
  if own_entry and not queue_has_ttl then call('PEXPIRE', queue, QUEUE_KEPT_MS) end
  return pause_left and { now_us, pause_left, 0, 0, pause_left } or '-' .. now_us
end
