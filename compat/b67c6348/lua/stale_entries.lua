-- stale_entries.lua: the queue of a server that has missed writes may list a holder as a waiter.

--#include keys.lua

-- The entries of `token` in the sorted set `key`, up to rank `last`.
local function entries_of(token, key, last)
  local found = {}
  for _, waiter in ipairs(call('ZRANGE', key, '0', last)) do
    local _, _, length, _, _, named = string.match(waiter, '$QUEUE_ENTRY(.*)')
    if length and string.sub(named, 1, length) == token then found[#found + 1] = waiter end
  end
  return found
end

-- Whether the lock is only reserved for `token`, a polling waiter that does not hold it yet.
local function is_reserved(token)
  return entries_of(token, seen, '-1')[1] ~= nil
end

local function remove_entries(token)
  for _, waiter in ipairs(entries_of(token, queue, '99')) do
    call('ZREM', queue, waiter)
    call('ZREM', seen, waiter)
  end
end
