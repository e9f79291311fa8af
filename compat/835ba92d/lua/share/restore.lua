-- share/restore.lua: a valid holder restores its share during the failover pause, whatever the
-- limit. It proves nothing about other holders, so it never ends the pause for the lock.
--
-- KEYS    lock, queue, seen, grant, era, shown (see keys.lua and era.lua), then shares, labels
-- ARGV[1] to ARGV[6] as in the mutex's restore.lua
-- returns 1 it lasts for expiry at least, 0 not ours

--#include keys.lua
--#include clock.lua
local token, expiry, own_fence = ARGV[1], ARGV[2], tonumber(ARGV[5])

-- Write first, so that a replica refuses instead of answering from stale data.
local written = pcall('PEXPIRE', grant, ARGV[4])
if type(written) == 'table' then return written end
local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
local era_key, has_queue = KEYS[5], call('EXISTS', queue) == 1
--#include era.lua
--#include group.lua

-- Calls `visit` with each entry of the sorted set `key`, up to rank `last`, that has this token.
local function with_entries_of(wanted, key, last, visit)
  for _, waiter in ipairs(call('ZRANGE', key, '0', last)) do
    local _, _, size, _, _, from = string.match(waiter, '$QUEUE_ENTRY()')
    if size and string.sub(waiter, from, from + size - 1) == wanted then visit(waiter) end
  end
end

local function restore()
  if holds(token) then
    lengthen(token, expiry)
    return true
  end
  -- If a mutex has restored this lock, no share can have been valid beside it.
  if not (left and left > 0 and history == ARGV[6]) or pcall('GET', KEYS[6]) == pause then return false end
  local fence, named = last_grant()
  -- Later shares come and go beside this one. Only a later exclusive grant shows that it has ended.
  local was_shared = string.find(named, SHARE) or string.sub(named, 1, #GROUP) == GROUP
  if tonumber(fence) > own_fence and not was_shared then return false end
  if holder and not is_group and not string.find(holder, SHARE) then
    -- The server has missed the release of this mutex, or of the reservation for a polling one. Any
    -- other value is a foreign lock, which stays.
    local is_stale = named == holder
    with_entries_of(holder, seen, '-1', function() is_stale = true end)
    if not is_stale then return false end
    holder = false
  end
  if not is_group then open_group() end
  enter(token, expiry)
  set_label(token, ARGV[5], string.sub(string.match(ARGV[3], '^ %d+ (.*)'), #token + 1))
  last_fence = text(math.max(tonumber(fence), own_fence))
  name_group()
  -- A stale queue may still list the holder as a waiter.
  with_entries_of(token, queue, '99', function(waiter)
    call('ZREM', queue, waiter)
    call('ZREM', seen, waiter)
  end)
  return true
end

local is_ours = restore()
save()
return is_ours and 1 or 0
