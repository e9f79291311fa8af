-- waiters.lua: the processes of waiters. A channel with a hash tag is a sharded one.

local function publish(channel, message)
  return pcall(string.find(channel, '{', 1, true) and 'SPUBLISH' or 'PUBLISH', channel, message)
end

-- The channel of a waiter's process; of one that polls "-<window ms>".
local function channel_of(waiter)
  return string.match(waiter, '^%d+ %d+ %d+ (%S+)')
end

-- Whether nobody on this server listens to a channel: its process is dead, or at another server.
local deserted = {}
local function is_deserted(channel)
  if deserted[channel] == nil then
    local asked = string.find(channel, '{', 1, true) and 'SHARDNUMSUB' or 'NUMSUB'
    deserted[channel] = pcall('PUBSUB', asked, channel)[2] == 0
    -- A living process may still be connected to a server that was demoted: replication carries
    -- this there.
    if deserted[channel] then publish(channel, '0 0 0 0 0 ' .. lock) end
  end
  return deserted[channel]
end
