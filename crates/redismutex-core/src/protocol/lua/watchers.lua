-- watchers.lua: finds the waiters that wake at the end of the holder's lease: the first of each of
-- two processes, because the waiters of a process die together.
--
-- One process may have thousands of waiters at the head, so the search leaves a bookmark in `seen`:
-- all entries with a ticket below the score of "~bookmark" belong to one process. Removing entries
-- keeps that true, and a waiter that queues with an old ticket lowers the score (requeue.lua).
-- Scripts of 2.1 do not, but they then set the queue's usual TTL. So the search doubles the TTL,
-- and the bookmark counts only while it is longer than usual.

--#include keys.lua
--#include channel_of.lua
--#include publish.lua

-- Returns the first entry, the first entry of another process, and the rank of that. It stops at
-- the first entry if its channel is `former_first`, and after about `most` entries that were not
-- known.
local function watchers(former_first, most)
  local PAGE, LONGEST_PAGE = 10, 500
  local page = try('ZRANGE', queue, '0', '9')
  -- ZRANGE fails in a migrating slot if the queue was just emptied: its key counts as moved.
  if page.err then return end
  if #page < 2 then try('ZREM', seen, '~bookmark') end
  local first, leader
  for at, waiter in ipairs(page) do
    local channel = channel_of(waiter)
    if channel and channel ~= leader then
      if first then return first, waiter, at - 1 end
      if channel == former_first then return waiter end
      first, leader = waiter, channel
    end
  end
  if #page < PAGE or not first then return first end

  local from = PAGE
  local bookmark = call('PTTL', queue) > tonumber(QUEUE_KEPT_MS) and try('ZSCORE', seen, '~bookmark')
  if type(bookmark) == 'string' then
    local unknown = call('ZRANGE', queue, bookmark, '+inf', 'BYSCORE', 'LIMIT', '0', '1')[1]
    if not unknown then return first end
    from = math.max(from, call('ZRANK', queue, unknown))
  end
  local size, limit, last, second = 2, from + most, nil, nil
  leader = ' ' .. leader .. ' '
  repeat
    local asked, to = size, string.format('%.0f', from + size - 1)
    page = call('ZRANGE', queue, string.format('%.0f', from), to)
    for _, waiter in ipairs(page) do
      last = waiter
      if not string.find(waiter, leader, 1, true) and channel_of(waiter) then
        second = waiter
        break
      end
      from = from + 1
    end
    size = math.min(4 * size, LONGEST_PAGE)
  until second or #page < asked or from >= limit
  -- A short search is cheaper than the bookmark.
  if last and from > 2 * PAGE
    and type(try('ZADD', seen, call('ZSCORE', queue, last), '~bookmark')) == 'number' then
    call('PEXPIRE', seen, QUEUE_KEPT_MS)
    call('PEXPIRE', queue, string.format('%.0f', 2 * QUEUE_KEPT_MS))
  end
  return first, second, from
end

-- Tells the watchers that the holder's lease ends in `left` ms, so that they wake then.
-- `former_first` is the channel of the process that was first before, and is passed only if the
-- lease ends no earlier than before. If that process is still first, the second needs no message.
local function hint_first(left, former_first)
  -- The search is limited, so that it does not block the server. The next one goes on from there.
  local first, second = watchers(former_first, 10000)
  left = string.format('%.0f', left)
  for _, waiter in ipairs({ first, second }) do
    local _, _, length, channel, id, named = string.match(waiter, '$QUEUE_ENTRY(.*)')
    if string.sub(channel, 1, 1) ~= '-' then publish(channel, left, id, length, string.sub(named, 1, length)) end
  end
end
