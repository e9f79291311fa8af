-- acquire_batch.lua: runs acquire.lua for several first attempts, in order. After an error the
-- client sends each attempt separately.
--
-- KEYS    n locks, then their n queue keys, n seen keys and n grant keys (see keys.lua); then, if
--         the server may have forgotten grants, era (see era.lua)
-- ARGV[1] tokens      the n owner tokens, one after the other
-- ARGV[2] length      of each token
-- ARGV[3] expiry      ms that each lease lasts
-- ARGV[4] record_ttl  ms for which the grant records are kept
-- ARGV[5] label       of all holders
-- ARGV[6] and on: the n entries in the queues; absent: do not queue
-- returns {fence, position, reply, position, reply, ...}  each listed position (from 1) has its own
--         reply of acquire.lua; all other locks are granted with `fence`

--#include calls.lua
--#include clock.lua
--#include fence.lua
local keys, sub = KEYS, string.sub
local tokens, length, expiry, record_ttl, label = ARGV[1], tonumber(ARGV[2]), ARGV[3], ARGV[4], ARGV[5]
local count = #tokens / length

local now_us, failure = read_clock()
if failure then return failure end
local era_key = keys[4 * count + 1]
if era_key then
  --#include era.lua
  -- The keys may open at different times, so a batch waits for the whole pause.
  local left, _, _, refusal = server_pause(era_key, now_us)
  if refusal then return refusal end
  if left ~= 0 then return redis.error_reply('SETTLING ask for each lock by itself') end
end

local function acquire(KEYS, ARGV)
  --#script acquire.lua
end

local unpack = table.unpack or unpack
local has_queues = call('EXISTS', unpack(keys, count + 1, 2 * count)) > 0
local replies, head = { now_us }, now_us .. ' ' .. ARGV[2] .. ' '
for at = 1, count do
  local token, grant = sub(tokens, (at - 1) * length + 1, at * length), keys[3 * count + at]
  local reply
  if not (has_queues and call('EXISTS', keys[count + at]) == 1)
    and call('SET', keys[at], token, 'NX', 'PX', expiry) then
    reply = next_fence(grant, now_us, head .. token .. label, record_ttl)
  else
    local owner = ' ' .. ARGV[2] .. ' ' .. token .. label
    reply = acquire({ keys[at], keys[count + at], keys[2 * count + at], grant },
      { token, expiry, owner, record_ttl, ARGV[5 + at] })
  end
  if reply ~= now_us then
    replies[#replies + 1] = at
    replies[#replies + 1] = reply
  end
end
return replies
