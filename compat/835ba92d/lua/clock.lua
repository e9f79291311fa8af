-- clock.lua: sets the locals `time` (the reply to TIME) and `now_us` (that time in microseconds).
-- `now_us` is a string of sixteen digits: Lua drops digits when it formats so large a number.

local time = redis.pcall('TIME')
if time.err then return redis.error_reply('ERR scripts may not call TIME: ' .. time.err) end
local now_us = time[1] .. (#time[2] == 6 and time[2] or string.sub('00000' .. time[2], -6))
