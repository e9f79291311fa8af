-- newest.lua: chooses which of the waiters for a result computes it. The one with the newest caller
-- has the most time left.
--
-- A subscribed waiter may stand for several callers, and its score in `seen` is the time at which
-- the newest began. For any other waiter the ticket counts.

--#include keys.lua

-- Returns that entry and its ticket, among the consecutive such waiters at the head of the queue.
-- The list `flights` keeps the others, in case this one is dead.
local function newest_flight(flights)
  if not flights[1] then
    -- The search is limited, so that it does not block the server.
    local SEARCHED, PAGE = 2000, 100
    for from = 0, SEARCHED - PAGE, PAGE do
      local page = call('ZRANGE', queue, string.format('%.0f', from), string.format('%.0f', from + PAGE - 1), 'WITHSCORES')
      for at = 1, #page, 2 do
        local _, _, _, channel = string.match(page[at], '$QUEUE_ENTRY~flight:')
        if not channel then break end
        local began = string.sub(channel, 1, 1) ~= '-' and call('ZSCORE', seen, page[at])
        flights[#flights + 1] = { page[at], page[at + 1], began and began * 1000 or tonumber(page[at + 1]), began }
      end
      if #flights < from + PAGE then break end
    end
    table.sort(flights, function(one, other) return one[3] < other[3] end)
  end
  local newest = table.remove(flights)
  if newest[4] then call('ZREM', seen, newest[1]) end
  return newest[1], newest[2]
end
