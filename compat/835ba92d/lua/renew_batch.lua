-- renew_batch.lua: does what renew.lua does for several locks, with one check of the role. After an
-- error the client sends each renewal separately.
--
-- KEYS    n locks, then their n grant keys (see keys.lua)
-- ARGV[1] tokens  the n owner tokens, one after the other
-- ARGV[2] length  of each token
-- ARGV[3] expiry  ms from now
-- ARGV[4] kept    ms for which the grant records are kept
-- returns {1, position, 0, position, 0, ...}  each listed position (from 1) is not ours; all other
--         locks last for expiry at least

local keys, call, sub, unpack = KEYS, redis.call, string.sub, table.unpack or unpack
local tokens, length, expiry, kept = ARGV[1], tonumber(ARGV[2]), ARGV[3], ARGV[4]
local count, shortest = #tokens / length, tonumber(expiry)

for at = 1, count do call('PEXPIRE', keys[count + at], kept) end
--#include role.lua
--#include holders.lua
local replies = { 1 }
for at = 1, count do
  if holders[at] == sub(tokens, (at - 1) * length + 1, at * length) then
    local left = call('PTTL', keys[at])
    call('PEXPIRE', keys[at], left > shortest and string.format('%.0f', left) or expiry)
  else
    replies[#replies + 1] = at
    replies[#replies + 1] = 0
  end
end
return replies
