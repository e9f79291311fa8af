-- listener.lua: whether a waiter's process is connected.

--#include keys.lua
--#include publish.lua

-- Whether `channel` has a subscriber on this server. The table `known` remembers the answers.
local function has_listener(channel, known)
  if known[channel] == nil then
    local count = try('PUBSUB', string.find(channel, '{', 1, true) and 'SHARDNUMSUB' or 'NUMSUB', channel)[2]
    -- If PUBSUB is refused, PUBLISH counts the subscribers.
    known[channel] = (count or publish(channel)) ~= 0
    -- If the process is connected to a demoted primary, replication brings it this hint.
    if not known[channel] then publish(channel, '0') end
  end
  return known[channel]
end
