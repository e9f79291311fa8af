-- place.lua: the position of the caller's `own_entry`, which decides how long it sleeps.

--#include keys.lua
--#include channel_of.lua

-- How many waiters at the head of the queue may be watching for the end of the holder's lease.
local WATCHERS_AMONG, LAST_WATCHER = 10, '9'

-- Removes the waiters of dead processes from the head of the queue, and returns the rank of
-- `own_entry`. Nothing else removes them while the lock is held, and live waiters would wrongly
-- rely on them to notice the holder's death.
local function bury_dead(own_entry)
  --#include listener.lua
  local known = { [channel_of(own_entry) or ''] = true }
  for _ = 1, 10 do
    local found = false
    for _, waiter in ipairs(call('ZRANGE', queue, '0', LAST_WATCHER)) do
      local channel = channel_of(waiter)
      if channel and string.sub(channel, 1, 1) ~= '-' and not has_listener(channel, known) then
        found = call('ZREM', queue, waiter)
      end
    end
    if not found then break end
  end
  return call('ZRANK', queue, own_entry)
end

-- Returns how many other processes are ahead of `own_entry`, and so wake earlier when the holder's
-- lease ends. Processes are counted because all waiters of a process die together. Returns `rank`
-- instead if a waiter of the same process is ahead, or if four or more other processes are.
local function place_of(own_entry, rank)
  if rank < 2 then return rank end
  local mine, known, others = channel_of(own_entry), {}, 0
  for _, waiter in ipairs(call('ZRANGE', queue, '0', LAST_WATCHER)) do
    if waiter == own_entry then break end
    local channel = channel_of(waiter)
    if channel == mine then return rank end
    if channel and not known[channel] then
      known[channel], others = true, others + 1
    end
  end
  -- Also look for a waiter of the same process among those directly ahead of `own_entry`.
  local from = math.max(WATCHERS_AMONG, rank - WATCHERS_AMONG)
  local before = from < rank
    and call('ZRANGE', queue, string.format('%.0f', from), string.format('%.0f', rank - 1))
  for _, waiter in ipairs(before or {}) do
    if channel_of(waiter) == mine then return rank end
  end
  return others < 4 and others or rank
end
