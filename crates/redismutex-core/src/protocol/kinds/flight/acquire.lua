-- flight/acquire.lua: return the stored result. If there is none, take the mutex or wait for it.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then result (see store.lua)
-- ARGV[1] to ARGV[7] as in the mutex's acquire.lua
-- ARGV[8] age     ms since the newest caller that a subscribed waiter stands for began; see
--                 newest.lua
-- returns {0, result}  the caller neither holds the lock nor waits for it any more
--         otherwise what the mutex's acquire.lua returns

--#include keys.lua
--#include clock.lua
local result, token, own_entry = KEYS[#KEYS], ARGV[1], ARGV[5]

local stored = try('GET', result)
if type(stored) == 'table' then return stored end
local stored_us, extra, start = string.match(stored or '', '^(%d+) (%d+) ()')
local first_queued_us = tonumber(ARGV[7] or '0')
-- A caller that was waiting when the result was stored gets it even after its ttl.
if stored_us and (extra == '0'
  or (first_queued_us > 0 and first_queued_us <= tonumber(stored_us))
  or call('PTTL', result) > tonumber(extra)) then
  --#include role.lua
  -- A replica may not have an invalidation yet, and no write follows that it would refuse.
  local _, refusal = read_replication()
  if refusal then return refusal end
  local is_holder = try('GET', lock) == token
  if is_holder then
    --#include last_grant.lua
    local now_us, failure = read_clock()
    if failure then return failure end
    -- A result that is younger than the grant is the holder's own. This request is then a late copy
    -- of its acquire, and the holder still relies on the lock.
    if tonumber(last_grant() or now_us) < tonumber(stored_us) and tonumber(stored_us) <= tonumber(now_us) then
      return { 0, string.sub(stored, start) }
    end
  end
  if is_holder or (own_entry and call('ZSCORE', queue, own_entry)) then
    local function release(ARGV)
      --#script release.lua
    end
    local released = release({ token, own_entry })
    if type(released) == 'table' then return released end
  end
  return { 0, string.sub(stored, start) }
end

local function acquire()
  --#script acquire.lua
end
local reply = acquire()
if ARGV[8] and not (type(reply) == 'table' and reply.err) and call('ZSCORE', queue, own_entry) then
  call('ZADD', seen, string.format('%.3f', read_clock() / 1000 - ARGV[8]), own_entry)
  call('PEXPIRE', seen, QUEUE_KEPT_MS)
end
return reply
