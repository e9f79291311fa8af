-- share/renew.lua: lengthen or replace the lease of a share, and admit the waiters that fit. Never
-- recreates an expired share.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] token     owner token of the holder
-- ARGV[2] expiry    ms from now
-- ARGV[3] kept      ms for which the grant record is kept
-- ARGV[4] replaces  present: the lease lasts for expiry even if that shortens it
-- returns 1 it lasts for expiry at least, 0 not ours

--#include keys.lua
--#include clock.lua
local token, expiry = ARGV[1], ARGV[2]

-- Write first, so that a replica refuses instead of answering from stale data.
local written = pcall('PEXPIRE', grant, ARGV[3])
if type(written) == 'table' then return written end
--#include role.lua
local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
local has_queue, pause_left = call('EXISTS', queue) == 1, nil
if has_queue then
  --#include gate.lua
end

--#include group.lua
local is_ours = holds(token)
if is_ours and not ARGV[4] then
  lengthen(token, expiry)
elseif is_ours then
  replace_lease(token, expiry)
end
if has_queue and not pause_left then
  --#include admit.lua
  admit()
end
save()
return is_ours and 1 or 0
