-- hint_all.lua: a waiter that has queued before finds the queue empty, so the server lost its data.
-- The other waiters do not know that they lost their place: every process gets a hint to ask again.

-- In a cluster each slot has channels of its own.
local slot = string.match(channel_of(me) or '', '^redismutex:{%d+}:')
local channels = pcall('PUBSUB', slot and 'SHARDCHANNELS' or 'CHANNELS', (slot or 'redismutex:') .. '*')
for _, channel in ipairs(channels) do publish(channel, '0 0 0 0 0 ' .. lock) end
