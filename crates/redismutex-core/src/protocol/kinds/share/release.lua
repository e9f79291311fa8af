-- share/release.lua: release a share, or leave the queue. Admits the waiters that fit then.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] token       owner token of this acquisition
-- ARGV[2] waiter      this acquisition's entry in the queue; absent, '-' or empty: it never queued
-- ARGV[3] record_ttl  ms to which the life of the grant record is cut if the lock becomes free;
--                     absent: it keeps its life
-- returns 1 it was ours and is released, 0 it was not ours (only the queue entry was removed)

--#include keys.lua
local token, own_entry, record_ttl = ARGV[1], ARGV[2] ~= '-' and ARGV[2], ARGV[3]

local holder = try('GET', lock)
local queue_exists = call('EXISTS', queue) == 1
if holder == token and not (queue_exists or own_entry) then
  if record_ttl then try('PEXPIRE', grant, record_ttl) end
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
if own_entry or not was_ours then
  -- This write also makes a replica refuse, instead of answering from stale data.
  local written = try('ZREM', seen, own_entry or '')
  if type(written) == 'table' then return written end
  -- The waiter that leaves may be the one that watches the holders' leases.
  group.needs_hint = call('ZREM', queue, own_entry or '') == 1
end
if queue_exists and not pause_left then
  --#include admit.lua
  admit(group)
end
save(group, queue_exists)
if record_ttl and was_ours and not group.holder then try('PEXPIRE', grant, record_ttl) end
return was_ours and 1 or 0
