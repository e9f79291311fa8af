-- extended.lua: the reply to an extension that has succeeded.

-- 1, or the negated server time in ms if the client asks for that. Call this before the write, so
-- that the lease lasts for its whole length from that time on.
local function extended_reply(reports_time)
  if not reports_time then return 1 end
  --#include clock.lua
  local now_us = read_clock()
  return now_us and -tonumber(string.sub(now_us, 1, -4)) or 1
end
