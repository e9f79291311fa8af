-- release.lua: release the lock, or leave the queue. Hands the lock to the next live waiter in the
-- same step.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token   owner token of this acquisition
-- ARGV[2] waiter  this acquisition's entry in the queue, to be taken out; absent or '-': it never
--                 queued; empty: it never queued, but may be restoring its lock at this server
-- ARGV[3] kept    ms to which the life of the grant record is cut if the lock becomes free; absent:
--                 it keeps its life
-- ARGV[4] first   the entry that the queue may have instead of `waiter`
-- returns 1 it was ours and is released, 0 it was not ours (only the queue entry was removed)

--#include keys.lua
local me = ARGV[2] ~= '-' and ARGV[2]

local holder = pcall('GET', lock)
local is_ours = holder == ARGV[1]
local waiting = is_ours and not me and pcall('ZCARD', queue)
-- If nobody waits, nothing is handed off, so the failover check below is not needed.
if waiting == 0 then
  if ARGV[3] then pcall('PEXPIRE', grant, ARGV[3]) end
  return call('DEL', lock)
end
local not_ours = not is_ours and type(holder) == 'table' and holder or 0

local pause_left, rank = nil, false
--#include clock.lua
--#include gate.lua
if me and me ~= '' then
  rank = call('ZRANK', queue, me)
  call('ZREM', queue, me)
  call('ZREM', seen, me)
  if ARGV[4] then
    rank = rank or call('ZRANK', queue, ARGV[4])
    call('ZREM', queue, ARGV[4])
  end
end

if is_ours and not pause_left then
  -- After this long in the queue, a waiter has read the holder's TTL and sleeps until it ends.
  local SLOW_US = 250000
  -- If `queue` holds another type, `head` is an error, which counts as an empty queue.
  local head = pcall('ZPOPMIN', queue)
  local was_first, deserted, flights = true, nil, nil
  while head[1] do
    local waiter, ticket = head[1], head[2]
    -- `known` is the rest of the old lease, if the waiters behind may be sleeping until it ends.
    local known = waiting ~= 1 and now_us - ticket > SLOW_US and call('PTTL', lock)
    -- The plain search comes first, because the pattern backtracks on the entry of a mutex.
    if waiting ~= 1 and string.find(waiter, '~flight:', 1, true)
      and string.find(waiter, '$QUEUE_ENTRY~flight:') and type(pcall('ZCARD', queue)) == 'number' then
      call('ZADD', queue, ticket, waiter)
      --#include newest.lua
      call('ZREM', queue, waiter)
      was_first = was_first and waiter == head[1]
    end
    --#include hand_to.lua
    if handed then
      if not known then return 1 end
      --#include waiters.lua
      --#include hint_first.lua
      local lasts = call('PTTL', lock)
      hint_first(lasts, was_first and lasts >= known and channel)
      return 1
    end
    -- This waiter is dead, so try the next. If that one gets the lock, both waiters that watched
    -- the lease may be gone, so `was_first` is cleared and hint_first notifies two processes.
    head, was_first = pcall('ZPOPMIN', queue), false
  end
  if ARGV[3] then pcall('PEXPIRE', grant, ARGV[3]) end
  return call('DEL', lock)
end

--#include waiters.lua
--#include hint_first.lua
if pause_left then
  -- In the failover pause there is no hand-off, because the server may have forgotten a grant.
  if is_ours then
    call('DEL', lock)
    -- Remove the token from the grant record, so that a restore still in flight is refused.
    local last = pcall('GET', grant)
    local fence, _, start = string.match(type(last) == 'string' and last or '', '$GRANT_RECORD()')
    if fence and string.sub(last, start, start + #holder - 1) == holder then
      call('SET', grant, fence .. ' 0 ', 'PX', '$FENCE_RETENTION_MS')
    end
  end
  -- The first waiters ask at once: they may not wait for the pause, or a proof may have ended it.
  if is_ours or rank == 0 then hint_first(1) end
  return is_ours and 1 or not_ours
end

-- Returns whether `me` was to wake at the end of the holder's lease, in case the holder died. That
-- is the job of the first waiter of each of the first two processes in the queue.
local function has_watched()
  if rank == 0 then return true end
  local mine = channel_of(me)
  local first, second, second_rank = watchers(mine, math.min(rank, 10000))
  return first and channel_of(first) ~= mine and (not second or second_rank >= rank)
end

-- If the waiter that left had that job, a message passes the job to the next waiter.
if rank and has_watched() then hint_first(0, rank == 0 and channel_of(me)) end
return not_ours
