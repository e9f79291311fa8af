-- clock.lua: the server's time.

-- Returns the time in us as a string of sixteen digits, because Lua drops digits when it formats so
-- large a number. Such times can be compared as text.
local function read_clock()
  local time = redis.pcall('TIME')
  if time.err then return nil, redis.error_reply('ERR scripts may not call TIME: ' .. time.err) end
  return time[1] .. (#time[2] == 6 and time[2] or string.sub('00000' .. time[2], -6))
end
