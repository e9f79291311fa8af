-- raise_fence.lua: tells a server of a quorum the holder's fence, which may come from the faster
-- clock of another server. The next grant's fence is then greater, whichever majority makes it.

--#include calls.lua

-- Raises the number in the grant record at `key` to `fence`, and keeps its owner and its TTL.
-- Creates no record, and ignores errors, because the release must go on.
local function raise_fence(key, fence)
  local record = try('GET', key)
  local recorded = type(record) == 'string' and string.match(record, '$GRANT_RECORD')
  if not recorded or tonumber(recorded) >= tonumber(fence) then return end
  -- KEEPTTL would leave a record without a TTL if it expired in between.
  local ttl = try('PTTL', key)
  if type(ttl) ~= 'number' or ttl <= 0 then return end
  ttl = string.format('%.0f', ttl)
  -- A server at maxmemory accepts SET only after another write of the script.
  try('PEXPIRE', key, ttl)
  try('SET', key, fence .. string.sub(record, #recorded + 1), 'PX', ttl)
end
