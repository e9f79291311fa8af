-- place.lua: the place of the waiter `me`, which decides when it asks again.

-- How many of the first waiters are looked at at a time, to find out who watches the holder.
local WATCHERS_AMONG, LAST_WATCHER = 10, '9'

-- Takes the first waiters out of the queue whose process is dead: while the lock is held, nobody
-- else does, and the others would think that they wait behind them. Returns our rank.
local function bury_dead()
  local alive, deserted = { [channel_of(me) or ''] = true }, nil
  for _ = 1, 10 do
    local found = false
    for _, waiter in ipairs(call('ZRANGE', queue, '0', LAST_WATCHER)) do
      local channel = channel_of(waiter)
      if channel and not alive[channel] and string.sub(channel, 1, 1) ~= '-' then
        --#include listener.lua
        if is_deserted then found = call('ZREM', queue, waiter) else alive[channel] = true end
      end
    end
    if not found then break end
  end
  return call('ZRANK', queue, me)
end

-- All waiters of a process die together. So the place is the number of other processes before this
-- waiter: they wake earlier when the holder's lease ends. Behind a waiter of its own process, or
-- four other processes, the place is the rank.
local function place_of(rank)
  if rank < 2 then return rank end
  local mine, known, others = channel_of(me), {}, 0
  for _, waiter in ipairs(call('ZRANGE', queue, '0', LAST_WATCHER)) do
    if waiter == me then break end
    local channel = channel_of(waiter)
    if channel == mine then return rank end
    if channel and not known[channel] then
      known[channel], others = true, others + 1
    end
  end
  -- Its own process may also be right before it.
  local from = math.max(WATCHERS_AMONG, rank - WATCHERS_AMONG)
  local before = from < rank
    and call('ZRANGE', queue, string.format('%.0f', from), string.format('%.0f', rank - 1))
  for _, waiter in ipairs(before or {}) do
    if channel_of(waiter) == mine then return rank end
  end
  return others < 4 and others or rank
end
