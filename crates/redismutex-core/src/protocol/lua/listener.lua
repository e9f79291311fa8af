-- listener.lua: defines `is_deserted`, whether nobody on this server listens to `channel`: its
-- process is dead, or at another server. `deserted` keeps such channels; nil while there is none.

--#include channel.lua
local is_deserted = deserted and deserted[channel]
-- If PUBSUB is refused, PUBLISH counts the listeners: a hint without a lock wakes no waiter.
if not is_deserted
  and (pcall('PUBSUB', NUMSUB, channel)[2] or pcall(PUBLISH, channel, '0 0 0 0 0 ')) == 0 then
  deserted = deserted or {}
  is_deserted, deserted[channel] = true, true
  -- A living process may still be connected to a server that was demoted: replication carries this
  -- there.
  pcall(PUBLISH, channel, '0 0 0 0 0 ' .. lock)
end
