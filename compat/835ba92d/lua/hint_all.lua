-- hint_all.lua: tells the waiters of every process to queue again. Used when a waiter that has
-- queued before finds the queue empty, which means that the server has lost its data.

-- In a cluster each slot has channels of its own.
local slot = string.match(channel_of(me) or '', '^redismutex:{%d+}:')
local channels = pcall('PUBSUB', slot and 'SHARDCHANNELS' or 'CHANNELS', (slot or 'redismutex:') .. '*')
for _, channel in ipairs(channels) do publish(channel, '0 0 0 0 0 ' .. lock) end
