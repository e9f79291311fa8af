-- share/release.lua: release a share, or leave the queue. Admits the waiters that fit then.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] token   owner token of this acquisition
-- ARGV[2] waiter  this acquisition's entry in the queue; absent, '-' or empty: it never queued
-- ARGV[3] kept    ms to which the life of the grant record is cut if the lock becomes free; absent:
--                 it keeps its life
-- returns 1 it was ours and is released, 0 it was not ours (only the queue entry was removed)

--#include keys.lua
local token, me = ARGV[1], ARGV[2] ~= '-' and ARGV[2]

local holder = pcall('GET', lock)
local has_queue = call('EXISTS', queue) == 1
if holder == token and not (has_queue or me) then
  if ARGV[3] then pcall('PEXPIRE', grant, ARGV[3]) end
  return call('DEL', lock)
end
if type(holder) == 'table' then return holder end

local pause_left = nil
--#include clock.lua
if has_queue then
  --#include gate.lua
end
--#include group.lua
local was_ours = leave(token)
if me or not was_ours then
  -- This write also makes a replica refuse, instead of answering from stale data.
  local written = pcall('ZREM', seen, me or '')
  if type(written) == 'table' then return written end
  -- The waiter that leaves may be the one that watches the holders' leases.
  needs_hint = call('ZREM', queue, me or '') == 1
end
if has_queue and not pause_left then
  --#include admit.lua
  admit()
end
save()
if ARGV[3] and was_ours and not holder then pcall('PEXPIRE', grant, ARGV[3]) end
return was_ours and 1 or 0
