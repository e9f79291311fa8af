-- publish.lua: sends a waiter its grant, or a hint.
--
-- A message is "<id> <time us> <fence> <ms> <length of token> <token><lock>".
-- With `now_us` and `fence`, a message grants the lock for `ms`. Without them it is a hint to ask
-- again in `ms`. A hint without `id` is for all waiters of the lock in that process. Without `ms`
-- the message names no lock, so waiters ignore it.

--#include keys.lua

-- Returns the number of subscribers, or a failure.
local function publish(channel, ms, id, length, token, now_us, fence)
  return try(string.find(channel, '{', 1, true) and 'SPUBLISH' or 'PUBLISH', channel,
    (id or '0') .. ' ' .. (now_us or '0') .. ' ' .. (fence or '0') .. ' ' .. (ms or '0') .. ' '
      .. (length or '0') .. ' ' .. (token or '') .. (ms and lock or ''))
end
