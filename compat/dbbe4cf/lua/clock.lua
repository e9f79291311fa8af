-- clock.lua: defines `time`, the reply to TIME, and `now_us`, the same as text of sixteen digits: a
-- Lua number would lose digits on its way into a string.

local time = call('TIME')
local now_us = time[1] .. (#time[2] == 6 and time[2] or string.sub('00000' .. time[2], -6))
