-- listener.lua: sets the local `is_deserted` to whether `channel` has no subscriber on this server
-- (its process is dead or connected elsewhere). The including script supplies `channel`, `lock` and
-- `deserted`: nil, or the set of channels already found deserted, which this part adds to.

--#include channel.lua
local is_deserted = deserted and deserted[channel]
-- If PUBSUB is refused, PUBLISH counts the subscribers, with a message that waiters ignore.
if not is_deserted
  and (pcall('PUBSUB', NUMSUB, channel)[2] or pcall(PUBLISH, channel, '0 0 0 0 0 ')) == 0 then
  deserted = deserted or {}
  is_deserted, deserted[channel] = true, true
  -- If the process is connected to a demoted primary, replication brings it this "ask again".
  pcall(PUBLISH, channel, '0 0 0 0 0 ' .. lock)
end
