-- watchers.lua: finds the waiters that wake at the end of the holder's lease: the first of each of
-- two processes, because the waiters of a process die together.
--
-- One process may have thousands of waiters at the head, so the search leaves a bookmark in `seen`:
-- all entries with a ticket below the score of "~bookmark" belong to one process. Removing entries
-- keeps that true, and a waiter that queues with an old ticket lowers the score (requeue.lua).
-- The search doubles the queue's TTL, and the bookmark counts only while that is longer than usual.
-- The scripts of the last release expect the same.

--#include keys.lua
--#include channel_of.lua
--#include publish.lua

-- Returns the first entry, the first entry of another process, and the rank of that. It stops at
-- the first entry if its channel is `former_first`, and after about `most` entries beyond the first
-- page and the bookmark. Its steps are not functions, because each would cost a closure per call.
local function watchers(former_first, most)
  local FIRST_PAGE, LONGEST_PAGE = 10, 500

  -- Step 1: search the first page, which is enough for most queues.
  local page = try('ZRANGE', queue, '0', '9')
  -- ZRANGE fails in a migrating slot if the queue was just emptied: its key counts as moved.
  if page.err then return end
  if #page < 2 then try('ZREM', seen, '~bookmark') end
  local first, first_channel
  for at, waiter in ipairs(page) do
    local channel = channel_of(waiter)
    if channel and channel ~= first_channel then
      if first then return first, waiter, at - 1 end
      if channel == former_first then return waiter end
      first, first_channel = waiter, channel
    end
  end
  if #page < FIRST_PAGE or not first then return first end

  -- Step 2: one process fills that page, so skip its entries below the bookmark.
  -- `rank` is that of the first entry that may belong to another process.
  local rank = FIRST_PAGE
  local bookmark = call('PTTL', queue) > tonumber(QUEUE_KEPT_MS)
    and try('ZSCORE', seen, '~bookmark')
  if type(bookmark) == 'string' then
    local at_bookmark = call('ZRANGE', queue, bookmark, '+inf', 'BYSCORE', 'LIMIT', '0', '1')[1]
    if not at_bookmark then return first end
    rank = math.max(rank, call('ZRANK', queue, at_bookmark))
  end

  -- Step 3: search on in pages that start small, since few entries usually follow a bookmark.
  local next_size = 2
  local rank_limit = rank + most
  local last_read, second
  -- A plain search for this field is cheaper than parsing each entry.
  local first_channel_field = ' ' .. first_channel .. ' '
  repeat
    local size = next_size
    local page_end = string.format('%.0f', rank + size - 1)
    page = call('ZRANGE', queue, string.format('%.0f', rank), page_end)
    for _, waiter in ipairs(page) do
      last_read = waiter
      if not string.find(waiter, first_channel_field, 1, true) and channel_of(waiter) then
        second = waiter
        break
      end
      rank = rank + 1
    end
    next_size = math.min(4 * size, LONGEST_PAGE)
  until second or #page < size or rank >= rank_limit

  -- Step 4: leave the bookmark, except after a short search, which is cheaper to repeat.
  if last_read and rank > 2 * FIRST_PAGE then
    -- The doubled TTL makes a bookmark count, so it is set only if the server has stored this one.
    if type(try('ZADD', seen, call('ZSCORE', queue, last_read), '~bookmark')) == 'number' then
      call('PEXPIRE', seen, QUEUE_KEPT_MS)
      call('PEXPIRE', queue, string.format('%.0f', 2 * QUEUE_KEPT_MS))
    end
  end
  return first, second, rank
end

-- Tells the watchers that the holder's lease ends in `left` ms, so that they wake then.
-- `former_first` is the channel of the process that was first before, and is passed only if the
-- lease ends no earlier than before. If that process is still first, the second needs no message.
local function hint_first(left, former_first)
  -- The search is limited, so that it does not block the server. The next one goes on from there.
  local first, second = watchers(former_first, 10000)
  left = string.format('%.0f', left)
  for _, waiter in ipairs({ first, second }) do
    local _, _, token_length, channel, id, rest = string.match(waiter, '$QUEUE_ENTRY(.*)')
    -- A channel that begins with "-" stands for a waiter that polls, and gets no messages.
    if string.sub(channel, 1, 1) ~= '-' then
      publish(channel, left, id, token_length, string.sub(rest, 1, token_length))
    end
  end
end
