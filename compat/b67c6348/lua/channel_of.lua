-- channel_of.lua: which process a waiter belongs to.

-- Returns "-<window ms>" for a polling waiter, and nil for a malformed entry.
local function channel_of(waiter)
  local _, _, _, channel = string.match(waiter, '$QUEUE_ENTRY')
  return channel
end
