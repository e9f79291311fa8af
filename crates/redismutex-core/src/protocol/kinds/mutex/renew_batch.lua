-- renew_batch.lua: does what renew.lua does for several locks, with one check of the role. After an
-- error the client sends each renewal separately.
--
-- KEYS    n locks, then their n grant keys (see keys.lua)
-- ARGV[1] tokens      the n owner tokens, one after the other
-- ARGV[2] length      of each token
-- ARGV[3] expiry      ms from now
-- ARGV[4] record_ttl  ms for which the grant records are kept
-- returns {1, position, 0, position, 0, ...}  each listed position (from 1) is not ours; all other
--         locks last for expiry at least

--#include holders.lua
--#include role.lua
--#include touch.lua
local keys, sub = KEYS, string.sub
local tokens, length, expiry, record_ttl = ARGV[1], tonumber(ARGV[2]), ARGV[3], ARGV[4]
local count, shortest = #tokens / length, tonumber(expiry)

local _, failure = read_replication()
if failure then return failure end
local holders, replies = read_holders(count), { 1 }
for at = 1, count do
  if holders[at] == sub(tokens, (at - 1) * length + 1, at * length) then
    call('PEXPIRE', keys[count + at], record_ttl)
    local left = call('PTTL', keys[at])
    call('PEXPIRE', keys[at], left > shortest and string.format('%.0f', left) or expiry)
  else
    failure = touch_record(keys[count + at], record_ttl, false)
    if failure then return failure end
    replies[#replies + 1] = at
    replies[#replies + 1] = 0
  end
end
return replies
