-- hint_first.lua: tells the watchers that the holder's lease ends in `left` ms, so that they wake
-- then. `led` is the channel of the process that was first before, and is passed only if the lease
-- ends no earlier than before. If that process is still first, the second needs no message.

--#include watchers.lua
local function hint_first(left, led)
  -- The search is limited, so that it does not block the server. The next one goes on from there.
  local first, second = watchers(led, 10000)
  left = string.format('%.0f', left)
  for _, waiter in ipairs({ first, second }) do
    local _, _, length, channel, id, start = string.match(waiter, '$QUEUE_ENTRY()')
    local token = string.sub(waiter, start, start + length - 1)
    local message = id .. ' 0 0 ' .. left .. ' ' .. length .. ' ' .. token .. lock
    if string.sub(channel, 1, 1) ~= '-' then publish(channel, message) end
  end
end
