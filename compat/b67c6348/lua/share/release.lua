-- share/release.lua: release a share, or leave the queue. Admits the waiters that fit then.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] token   owner token of this acquisition
-- ARGV[2] waiter  this acquisition's entry in the queue; absent, '-' or empty: it never queued
-- ARGV[3] kept    ms to which the life of the grant record is cut if the lock becomes free; absent:
--                 it keeps its life
-- returns 1 it was ours and is released, 0 it was not ours (only the queue entry was removed)

--#include keys.lua
local token, me, kept = ARGV[1], ARGV[2] ~= '-' and ARGV[2], ARGV[3]

local holder = try('GET', lock)
local queue_exists = call('EXISTS', queue) == 1
if holder == token and not (queue_exists or me) then
  if kept then try('PEXPIRE', grant, kept) end
  return call('DEL', lock)
end
if type(holder) == 'table' then return holder end

--#include clock.lua
local now_us, failure = read_clock()
local pause_left
if queue_exists and not failure then
  --#include gate.lua
  pause_left, failure = read_pause(now_us)
end
if failure then return failure end

--#include group.lua
local group = load_group(holder, now_us)
local was_ours = leave(group, token)
if me or not was_ours then
  -- This write also makes a replica refuse, instead of answering from stale data.
  local written = try('ZREM', seen, me or '')
  if type(written) == 'table' then return written end
  -- The waiter that leaves may be the one that watches the holders' leases.
  group.needs_hint = call('ZREM', queue, me or '') == 1
end
if queue_exists and not pause_left then
  --#include admit.lua
  admit(group)
end
save(group, queue_exists)
if kept and was_ours and not group.holder then try('PEXPIRE', grant, kept) end
return was_ours and 1 or 0
