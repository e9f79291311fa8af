-- newest.lua: if `waiter`, the head of the queue, wants a result, sets `waiter` and `ticket` to the
-- last of the consecutive waiters that want it. That one has the most time left to compute it. The
-- including script declares `flights`, which keeps the others in case this one is dead.

if waiter and string.find(waiter, '$QUEUE_ENTRY~flight:') then
  if not (flights and flights[1]) then
    -- The search is limited, so that it does not block the server.
    local SEARCHED, PAGE = 4000, 100
    flights = {}
    for from = 0, SEARCHED - PAGE, PAGE do
      local page = call('ZRANGE', queue, string.format('%.0f', from), string.format('%.0f', from + PAGE - 1), 'WITHSCORES')
      for at = 1, #page, 2 do
        if not string.find(page[at], '$QUEUE_ENTRY~flight:') then break end
        flights[#flights + 1] = { page[at], page[at + 1] }
      end
      if #flights < from + PAGE then break end
    end
  end
  waiter, ticket = flights[#flights][1], flights[#flights][2]
  flights[#flights] = nil
end
