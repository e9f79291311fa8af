-- waiters.lua: helpers for the channels of waiters.

local function publish(channel, message)
  --#include channel.lua
  return pcall(PUBLISH, channel, message)
end

-- The channel of a waiter's process; "-<window ms>" for a polling waiter.
local function channel_of(waiter)
  local _, _, _, channel = string.match(waiter, '$QUEUE_ENTRY')
  return channel
end
