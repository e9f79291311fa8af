-- share/renew.lua: lengthen or replace the lease of a share, and admit the waiters that fit. Never
-- recreates an expired share.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] token     owner token of the holder
-- ARGV[2] expiry    ms from now
-- ARGV[3] kept      ms for which the grant record is kept
-- ARGV[4] replaces  present: the lease lasts for expiry even if that shortens it
-- ARGV[5] seen_end  optional: the condition for shortening the lease (see stale_cut.lua)
-- returns 1 it lasts for expiry at least, 0 not ours, or the end of a lease that was not shortened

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
local is_ours, kept_end = holds(token), nil
if is_ours and not ARGV[4] then
  lengthen(token, expiry)
elseif is_ours then
  local left = is_group and call('ZSCORE', shares, token) - now - 1 or call('PTTL', lock)
  local seen_end = ARGV[5]
  -- In a function, because `save` has to run even if the lease stays as it is.
  kept_end = (function()
    --#include stale_cut.lua
  end)()
  if not kept_end then replace_lease(token, expiry) end
end
if has_queue and not pause_left then
  --#include admit.lua
  admit()
end
save()
return kept_end or is_ours and 1 or 0
