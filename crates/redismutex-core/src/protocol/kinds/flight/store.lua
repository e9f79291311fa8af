-- flight/store.lua: store the holder's result, and wake the callers that wait for it. They leave
-- the queue, so the release that follows hands the lock to a waiter that wants the lock itself.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then
-- KEYS[5] result  string: "<server time us> <extra ms> <result>". The key outlives the result's ttl
--                 by <extra ms>, during which only earlier waiters get the result.
--                 Or "!<token>": an invalidation has overtaken that holder's computation
-- ARGV[1] token   owner token of the holder
-- ARGV[2] ttl     ms for which new callers get the result
-- ARGV[3] result
-- ARGV[4] record_ttl  optional: release the lock too (see release_unawaited.lua)
-- returns 2 stored and released, 1 stored or overtaken, 0 not ours

--#include keys.lua
--#include clock.lua
--#include role.lua
--#include watchers.lua
local result, ttl = KEYS[5], tonumber(ARGV[2])

local now_us, failure = read_clock()
if failure then return failure end
local _, refusal = read_replication()
if refusal then return refusal end
local holder = try('GET', lock)
if type(holder) == 'table' then return holder end
if holder ~= ARGV[1] then return 0 end
local previous = try('GET', result)
if previous == '!' .. holder then return 1 end
local has_result = type(previous) == 'string' and string.sub(previous, 1, 1) ~= '!'

-- The search is limited, so that it does not block the server. A waiter further back finds the
-- result when it asks again, or when it is handed the lock.
local SEARCHED = 2000
local served, waiters = {}, call('ZRANGE', queue, '0', string.format('%.0f', SEARCHED - 1))
for _, waiter in ipairs(waiters) do
  if string.find(waiter, '~flight:', 1, true) and string.find(waiter, '$QUEUE_ENTRY~flight:') then
    served[#served + 1] = waiter
  end
end

-- Every waiter asks again within this time, even if it misses the message.
local LONGEST_SLEEP_MS = 60000
-- The waiters for the previous result may not have read it yet, so the key's life never shrinks.
local is_awaited = served[1] or waiters[SEARCHED]
local record_ttl = math.max(ttl, is_awaited and LONGEST_SLEEP_MS or 1, has_result and call('PTTL', result) or 1)
local record = now_us .. string.format(' %.0f ', record_ttl - ttl) .. ARGV[3]
-- This is the first write, so that a server at maxmemory refuses it.
local set = try('SET', result, record, 'PX', string.format('%.0f', record_ttl))
if set.err then return set end

local is_told = {}
for _, waiter in ipairs(served) do
  call('ZREM', queue, waiter)
  call('ZREM', seen, waiter)
  local channel = channel_of(waiter)
  if string.sub(channel, 1, 1) ~= '-' and not is_told[channel] then
    is_told[channel] = true
    -- This hint tells all waiters of the lock in that process to ask again in 1 ms.
    publish(channel, '1')
  end
end
if served[1] then
  -- The remaining waiters have moved up, so the first of them must now watch the holder's lease.
  hint_first(1)
end
--#include release_unawaited.lua
return release_unawaited(lock, queue, grant, holder, ARGV[4])
