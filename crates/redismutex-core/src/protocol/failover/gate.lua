-- gate.lua: the check before a grant. A script for a server that cannot have forgotten grants gets
-- no_gate.lua instead.

--#include era.lua

-- During the failover pause, returns the ms for which this lock must not be granted.
local function read_pause(now_us)
  local left, pause, _, failure = server_pause(KEYS[5], now_us, KEYS[1])
  if not left then
    return nil, failure
      or redis.error_reply('SETTLING no client has checked yet whether this server may have forgotten grants')
  end
  if left > 0 and not (pause and redis.pcall('GET', KEYS[6]) == pause) then return left end
end
