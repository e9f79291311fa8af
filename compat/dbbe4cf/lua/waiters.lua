-- waiters.lua: the processes of waiters.

local function publish(channel, message)
  --#include channel.lua
  return pcall(PUBLISH, channel, message)
end

-- The channel of a waiter's process; of one that polls "-<window ms>".
local function channel_of(waiter)
  return string.match(waiter, '^%d+ %d+ %d+ (%S+)')
end
