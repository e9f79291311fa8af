-- hint_all.lua: sends every process a hint to queue again. Used when a returning waiter finds the
-- queue empty: the server has lost its data, and the other waiters do not know yet.

-- In a cluster each slot has channels of its own.
local slot = string.match(channel_of(me) or '', '^redismutex:{%d+}:')
local channels = pcall('PUBSUB', slot and 'SHARDCHANNELS' or 'CHANNELS', (slot or 'redismutex:') .. '*')
for _, channel in ipairs(channels) do publish(channel, '0 0 0 0 0 ' .. lock) end
