-- flight/acquire.lua: return the stored result. If there is none, take the mutex or wait for it.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then result (see store.lua)
-- ARGV[1] to ARGV[7] as in the mutex's acquire.lua
-- ARGV[8] age     ms since the newest caller that a subscribed waiter stands for began; see
--                 newest.lua
-- returns {0, result}  the caller neither holds the lock nor waits for it any more
--         otherwise what the mutex's acquire.lua returns

local stored = redis.pcall('GET', KEYS[#KEYS])
if type(stored) == 'table' then return stored end
local stored_us, extra, start = string.match(stored or '', '^(%d+) (%d+) ()')
local first_queued_us = tonumber(ARGV[7] or '0')
-- A caller that was waiting when the result was stored gets it even after its ttl.
if stored_us and (extra == '0'
  or (first_queued_us > 0 and first_queued_us <= tonumber(stored_us))
  or redis.call('PTTL', KEYS[#KEYS]) > tonumber(extra)) then
  -- A replica may not have an invalidation yet, and no write follows that it would refuse.
  --#include role.lua
  local is_holder = redis.pcall('GET', KEYS[1]) == ARGV[1]
  if is_holder then
    -- A result that is younger than the grant is the holder's own. This request is then a late copy
    -- of its acquire, and the holder still relies on the lock.
    --#include clock.lua
    local record = redis.pcall('GET', KEYS[4])
    local granted_us = type(record) == 'string' and string.match(record, '^%d+') or now_us
    if tonumber(granted_us) < tonumber(stored_us) and tonumber(stored_us) <= tonumber(now_us) then
      return { 0, string.sub(stored, start) }
    end
  end
  if is_holder or (ARGV[5] and redis.call('ZSCORE', KEYS[2], ARGV[5])) then
    local function release(ARGV)
      --#include release.lua
    end
    local released = release({ ARGV[1], ARGV[5] })
    if type(released) == 'table' then return released end
  end
  return { 0, string.sub(stored, start) }
end

local function acquire()
  --#include acquire.lua
end
local reply = acquire()
if ARGV[8] and not (type(reply) == 'table' and reply.err) and redis.call('ZSCORE', KEYS[2], ARGV[5]) then
  --#include clock.lua
  redis.call('ZADD', KEYS[3], string.format('%.3f', now_us / 1000 - ARGV[8]), ARGV[5])
  redis.call('PEXPIRE', KEYS[3], '120000')
end
return reply
