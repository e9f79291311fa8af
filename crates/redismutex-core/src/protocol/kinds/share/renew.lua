-- share/renew.lua: lengthen or replace the lease of a share, and admit the waiters that fit. Never
-- recreates an expired share.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] token       owner token of the holder
-- ARGV[2] expiry      ms from now
-- ARGV[3] record_ttl  ms for which the grant record is kept
-- ARGV[4] replaces    present: the lease lasts for expiry even if that shortens it
-- ARGV[5] seen_end    optional: the condition for shortening the lease (see stale_cut.lua)
-- returns 1 it lasts for expiry at least, 0 not ours, or the end of a lease that was not shortened

--#include clock.lua
--#include group.lua
--#include role.lua
--#include touch.lua
local token, expiry, record_ttl = ARGV[1], ARGV[2], ARGV[3]

local now_us, failure = read_clock()
failure = failure or touch_record(grant, record_ttl, false) or select(2, read_replication())
if failure then return failure end
local holder = try('GET', lock)
if type(holder) == 'table' then return holder end
local queue_exists, pause_left = call('EXISTS', queue) == 1, nil
if queue_exists then
  --#include gate.lua
  pause_left, failure = read_pause(now_us)
  if failure then return failure end
end

local group = load_group(holder, now_us)
local is_ours, lease_end = holds(group, token), nil
if is_ours then keep_record(group, record_ttl, expiry) end
if is_ours and not ARGV[4] then
  lengthen(group, token, expiry)
elseif is_ours then
  --#include stale_cut.lua
  local left = group.is_group and call('ZSCORE', shares, token) - group.now - 1 or call('PTTL', lock)
  lease_end = unseen_end(ARGV[5], left, expiry)
  if not lease_end then replace_lease(group, token, expiry) end
end
if queue_exists and not pause_left then
  --#include admit.lua
  admit(group)
end
save(group, queue_exists)
return lease_end or is_ours and 1 or 0
