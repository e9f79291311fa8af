-- touch.lua: the first write of a holder's request. It makes a replica refuse instead of answering
-- from stale data, and a server at maxmemory accept the writes that follow.

--#include calls.lua

-- Keeps the grant record at `key` for `record_ttl` ms if it `is_ours`. Another holder's record
-- keeps its TTL, since it has to outlive that holder's lease. Returns a failure or nil.
local function touch_record(key, record_ttl, is_ours)
  local left = not is_ours and try('PTTL', key)
  if type(left) == 'number' and left > 0 then record_ttl = string.format('%.0f', left) end
  local written = try('PEXPIRE', key, record_ttl)
  if type(written) == 'table' then return written end
end
