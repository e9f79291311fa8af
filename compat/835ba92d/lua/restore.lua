-- restore.lua: a valid holder restores its lock during the failover pause. In a quorum the script
-- also sets the lock on a server that never granted it, so that the holder keeps its majority if
-- one of the granting servers fails.
--
-- KEYS    lock, queue, seen, grant, era, shown (see keys.lua and era.lua)
-- ARGV[1] token    owner token of the holder
-- ARGV[2] expiry   ms from now
-- ARGV[3] owner    the grant record after the fence
-- ARGV[4] kept     ms for which the grant record is kept
-- ARGV[5] fence    of the holder's grant
-- ARGV[6] history  replication id, read on this connection before the holder's validity was checked
-- ARGV[7] vote     0: this server decides alone; 1: it is part of a quorum; 2: as 1, and a majority
--                  has renewed the lease since this server first refused a renewal;
--                  3: as 0, but the lock may have been granted during a pause
-- returns 1 it lasts for expiry at least, 0 not ours

--#include keys.lua
--#include clock.lua

-- Write first, so that a replica refuses instead of answering from stale data.
local kept = pcall('PEXPIRE', grant, ARGV[4])
if type(kept) == 'table' then return kept end
local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
local era_key = KEYS[5]
--#include era.lua
local pause_left = left and left > 0 and history == ARGV[6]
local has_shown = pause and pcall('GET', KEYS[6]) == pause

local last = pcall('GET', grant)
local fence, length, start = string.match(type(last) == 'string' and last or '', '$GRANT_RECORD()')
fence = tonumber(fence or 0)
local function names(token)
  return start and tonumber(length) == #token and string.sub(last, start, start + #token - 1) == token
end
local votes, is_owed = ARGV[7] == '1' or ARGV[7] == '2', ARGV[7] == '2'
-- Whether a server of a quorum lacks the holder's lock and may set it. If the grant record names
-- this holder, the lock may have been released by force, so a majority must have renewed it since.
local lacks_vote = votes and left == 0 and not holder and (is_owed or not names(ARGV[1]))

if holder == ARGV[1] then
  if call('PTTL', lock) < tonumber(ARGV[2]) then call('PEXPIRE', lock, ARGV[2]) end
elseif not (pause_left or lacks_vote) or (has_shown and not holder) then
  -- Nothing may be restored, or the lock was restored in this pause and has been released since.
  return 0
else
  -- Whether the lock is only reserved for a polling waiter, which does not hold it yet.
  local function is_kept()
    for _, waiter in ipairs(call('ZRANGE', seen, '0', '-1')) do
      local _, _, size, _, _, from = string.match(waiter, '$QUEUE_ENTRY()')
      if size and string.sub(waiter, from, from + size - 1) == holder then return true end
    end
    return false
  end
  -- Another holder is replaced only if its fence is lower: the server has missed later grants. In a
  -- quorum it is never replaced: it may yet win a majority, and two servers' fences have no order.
  if holder and (votes or not (fence < tonumber(ARGV[5]) and (names(holder) or is_kept()))) then return 0 end
  -- Refuse if the record shows a later grant, or that this grant was released, possibly by force.
  if not holder and fence >= tonumber(ARGV[5]) and not (is_owed or names(ARGV[1])) then return 0 end
  call('SET', lock, ARGV[1], 'PX', ARGV[2])
  -- Keep the recorded fence if it is greater than the holder's. That happens if this server voted
  -- last, executed a repeated request, or briefly gave its vote to a rival.
  call('SET', grant, string.format('%.0f', math.max(fence, tonumber(ARGV[5]))) .. ARGV[3], 'PX', ARGV[4])
  -- A stale queue may still list the holder as a waiter.
  for _, waiter in ipairs(call('ZRANGE', queue, '0', '99')) do
    local _, _, size, _, _, from = string.match(waiter, '$QUEUE_ENTRY()')
    if size and string.sub(waiter, from, from + size - 1) == ARGV[1] then
      call('ZREM', queue, waiter)
      call('ZREM', seen, waiter)
    end
  end
end
-- Record the restore, which ends the pause for this lock. A server of a quorum must not do so,
-- because another client may hold the lock with a vote that this server has forgotten.
if pause_left and pause and ARGV[7] == '0' then
  call('SET', KEYS[6], pause, 'PX', ARGV[4])
  --#include waiters.lua
  --#include hint_first.lua
  -- Wake the waiters at the end of this lease; they would otherwise sleep until the pause ends.
  if not has_shown then hint_first(call('PTTL', lock)) end
end
return 1
