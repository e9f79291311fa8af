-- stale_cut.lua: keeps a late copy of an extension from shortening a later one. A request with
-- `seen_end` shortens a lease only if that still ends then, in ms of the server's time. Otherwise
-- the script returns the lease's end, and a client that still waits asks again with it. The
-- including script supplies `seen_end`, `expiry`, and `left`: the ms that the lease has left.

if seen_end and left > tonumber(expiry) then
  local clock = redis.pcall('TIME')
  local lease_end = clock[1] and clock[1] * 1000 + math.floor(clock[2] / 1000) + left
  -- TIME and PTTL read the clock a moment apart.
  if lease_end and math.abs(lease_end - seen_end) > 2 then return lease_end end
end
