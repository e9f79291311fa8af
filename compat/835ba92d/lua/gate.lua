-- gate.lua: during the failover pause, sets `pause_left` to the ms for which this lock must not be
-- granted. Omitted for a server that cannot have forgotten grants.

local era_key = KEYS[5]
--#include era.lua
if not left then
  return redis.error_reply('SETTLING no client has checked yet whether this server may have forgotten grants')
end
if left > 0 and not (pause and pcall('GET', KEYS[6]) == pause) then pause_left = left end
