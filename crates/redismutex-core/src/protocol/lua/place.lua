-- place.lua: the place of the caller's `own_entry`, which decides how long it sleeps.
--
-- Two numbers say how far back a waiter is:
--   rank   how many entries are ahead of it in the queue
--   place  how many turns it lets pass after the holder's lease has ended, before it asks. This is
--          its rank, or less if it has to stand in for the processes ahead, which may have died
--
-- A constant of one function stands inside it, where it costs the closure no upvalue.

--#include keys.lua
--#include channel_of.lua

-- How many waiters at the head of the queue may be watching for the end of the holder's lease.
local HEAD_SIZE = 10
-- HEAD_SIZE - 1, as the string that ZRANGE takes.
local HEAD_LAST_RANK = '9'

-- Removes the waiters of dead processes from the head of the queue, and returns the rank of
-- `own_entry`. Nothing else removes them while the lock is held, and live waiters would wrongly
-- rely on them to notice the holder's death.
local function bury_dead(own_entry)
  --#include listener.lua
  -- Each removal brings other waiters to the head. The limit keeps a long queue of dead ones from
  -- blocking the server, and the next request goes on.
  local MOST_PASSES = 10
  local known = { [channel_of(own_entry) or ''] = true }
  for _ = 1, MOST_PASSES do
    local has_removed = false
    for _, waiter in ipairs(call('ZRANGE', queue, '0', HEAD_LAST_RANK)) do
      local channel = channel_of(waiter)
      -- A channel that begins with "-" stands for a waiter that polls, and never has a listener.
      local should_listen = channel and string.sub(channel, 1, 1) ~= '-'
      if should_listen and not has_listener(channel, known) then
        call('ZREM', queue, waiter)
        has_removed = true
      end
    end
    if not has_removed then break end
  end
  return call('ZRANK', queue, own_entry)
end

-- Returns the place of `own_entry`. All waiters of a process die together, so the first one of each
-- process counts only the other processes ahead. Every other waiter has its `rank` as its place.
local function place_of(own_entry, rank)
  -- Below this rank, there are as many processes ahead as entries.
  local FIRST_RANK_TO_COUNT = 2
  -- With this many other processes ahead, the caller need not stand in for them.
  local ENOUGH_PROCESSES = 4
  if rank < FIRST_RANK_TO_COUNT then return rank end

  -- Step 1: count the other processes at the head, unless the caller's own is among them.
  local own_channel = channel_of(own_entry)
  local is_counted = {}
  local processes = 0
  for _, waiter in ipairs(call('ZRANGE', queue, '0', HEAD_LAST_RANK)) do
    if waiter == own_entry then break end
    local channel = channel_of(waiter)
    if channel == own_channel then return rank end
    if channel and not is_counted[channel] then
      is_counted[channel] = true
      processes = processes + 1
    end
  end

  -- Step 2: behind the head, look for the caller's own process among the entries directly ahead.
  local first_rank = math.max(HEAD_SIZE, rank - HEAD_SIZE)
  if first_rank < rank then
    local from, to = string.format('%.0f', first_rank), string.format('%.0f', rank - 1)
    for _, waiter in ipairs(call('ZRANGE', queue, from, to)) do
      if channel_of(waiter) == own_channel then return rank end
    end
  end

  if processes >= ENOUGH_PROCESSES then return rank end
  return processes
end
