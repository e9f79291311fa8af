-- clock.lua: defines `time`, the reply to TIME, and `now_us`, the same as text of sixteen digits: a
-- Lua number would lose digits on its way into a string.

local time = redis.pcall('TIME')
if time.err then return redis.error_reply('ERR scripts may not call TIME: ' .. time.err) end
local now_us = time[1] .. (#time[2] == 6 and time[2] or string.sub('00000' .. time[2], -6))
