-- release.lua: release the lock, or leave the queue. Hands the lock to the next live waiter in the
-- same step.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token   owner token of this acquisition
-- ARGV[2] waiter  this acquisition's entry in the queue, to be taken out; absent: it never queued;
--                 empty: it never queued, but may be restoring its lock at this server
-- returns 1 it was ours and is released, 0 it was not ours (only the queue entry was removed)

--#include keys.lua
local me = ARGV[2]

local holder = pcall('GET', lock)
local is_ours = holder == ARGV[1]
local waiting = is_ours and not me and pcall('ZCARD', queue)
-- Without a waiter nothing is granted, so forgotten grants do not matter.
if waiting == 0 then return call('DEL', lock) end
local not_ours = not is_ours and type(holder) == 'table' and holder or 0

local settles, rank = nil, false
--#include clock.lua
--#include gate.lua
if me and me ~= '' then
  rank = call('ZRANK', queue, me)
  call('ZREM', queue, me)
  call('ZREM', seen, me)
end

if is_ours and not settles then
  -- After this time a waiter has read its position, and sleeps according to it.
  local SLOW_US = 250000
  -- The ticket of a single waiter is not needed, and formatting it is slow. A value of another type
  -- under the queue's name counts as an empty queue.
  local head = waiting == 1 and call('ZRANGE', queue, '0', '0') or pcall('ZPOPMIN', queue)
  if waiting == 1 then call('DEL', queue) end
  local was_first, deserted = true, nil
  while head[1] do
    local waiter, ticket = head[1], head[2]
    -- If the new holder has waited that long, the next waiters sleep until the old lease ends.
    local known = ticket and now_us - ticket > SLOW_US and call('PTTL', lock)
    --#include hand_to.lua
    if handed then
      if not known then return 1 end
      --#include waiters.lua
      --#include hint_first.lua
      local lasts = call('PTTL', lock)
      hint_first(lasts, was_first and lasts >= known and channel)
      return 1
    end
    -- The waiter's process is dead. The next holder may belong to the second watching process, so
    -- hint_first has to find a new watcher.
    head, was_first = pcall('ZPOPMIN', queue), false
  end
  return call('DEL', lock)
end

--#include waiters.lua
--#include hint_first.lua
if settles then
  -- No hand-off during the pause: the server may have forgotten a grant.
  if is_ours then
    call('DEL', lock)
    -- The holder's restore may still be in flight. A grant record without a token refuses it.
    local last = pcall('GET', grant)
    local fence, start = string.match(type(last) == 'string' and last or '', '^(%d+) %d+ ()')
    if fence and string.sub(last, start, start + #holder - 1) == holder then
      call('SET', grant, fence .. ' 0 ', 'PX', '$FENCE_RETENTION_MS')
    end
  end
  if is_ours or rank == 0 then hint_first(settles) end
  return is_ours and 1 or not_ours
end

-- The first waiters of two processes watch the holder's lease. The departed waiter was a watcher if
-- all waiters before it belong to one other process.
local function has_watched()
  local mine, first = channel_of(me), nil
  local from, size = 0, 10
  while from < rank do
    local to = string.format('%.0f', math.min(from + size, rank) - 1)
    for _, waiter in ipairs(call('ZRANGE', queue, string.format('%.0f', from), to)) do
      local channel = channel_of(waiter)
      first = first or channel
      if channel == mine or channel ~= first then return false end
    end
    from, size = from + size, 500
  end
  return true
end

-- A watcher gave up: the next one has to watch the holder from now on.
if rank and has_watched() then hint_first(0, rank == 0 and channel_of(me)) end
return not_ours
