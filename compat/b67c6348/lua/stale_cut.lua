-- stale_cut.lua: keeps a late copy of an extension from shortening a later one.

-- A request with `seen_end` shortens a lease only if that still ends then, in ms of the server's
-- time. Otherwise this returns the lease's end, with which a client that still waits asks again.
local function unseen_end(seen_end, left, expiry)
  if not seen_end or left <= tonumber(expiry) then return end
  --#include clock.lua
  local now_us = read_clock()
  local lease_end = now_us and string.sub(now_us, 1, -4) + left
  -- TIME and PTTL read the clock a moment apart.
  if lease_end and math.abs(lease_end - seen_end) > 2 then return lease_end end
end
