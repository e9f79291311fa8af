-- listener.lua: defines `is_deserted`, true if `channel` has no subscriber on this server: its
-- process is dead, or connected to another server. `deserted` caches such channels, and is nil
-- until the first.

--#include channel.lua
local is_deserted = deserted and deserted[channel]
-- If PUBSUB is refused, count the subscribers by publishing a hint that names no lock.
if not is_deserted
  and (pcall('PUBSUB', NUMSUB, channel)[2] or pcall(PUBLISH, channel, '0 0 0 0 0 ')) == 0 then
  deserted = deserted or {}
  is_deserted, deserted[channel] = true, true
  -- If the process lives but is connected to a demoted server, this hint reaches it by replication.
  pcall(PUBLISH, channel, '0 0 0 0 0 ' .. lock)
end
