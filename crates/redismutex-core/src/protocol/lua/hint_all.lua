-- hint_all.lua: for a waiter that has queued before and finds the queue empty, which means that the
-- server has lost its data.

--#include channel_of.lua
--#include publish.lua

-- Tells the waiters of every process to queue again.
local function hint_all(own_entry)
  -- In a cluster each slot has channels of its own.
  local slot = string.match(channel_of(own_entry) or '', '^redismutex:{%d+}:')
  local channels = try('PUBSUB', slot and 'SHARDCHANNELS' or 'CHANNELS', (slot or 'redismutex:') .. '*')
  for _, channel in ipairs(channels) do publish(channel, '0') end
end
