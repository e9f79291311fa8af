-- release_batch.lua: does what release.lua does for several locks for which no client waits. It
-- leaves all others to that script, whose further keys would slow every batch if they were
-- declared. After an error the client sends each release separately.
--
-- KEYS    n locks, then their n queue keys (see keys.lua); then, with `record_ttl` or `fences`,
--         their n grant keys
-- ARGV[1] tokens      the n owner tokens, one after the other
-- ARGV[2] length      of each token
-- ARGV[3] record_ttl  as in release.lua
-- ARGV[4] fences      only on a quorum: n arguments, each as in release.lua
-- returns {1, position, nil, position, nil, ...}  each listed position (from 1) is untouched, and
--         has to be released separately; all other locks are released

--#include calls.lua
--#include holders.lua
local keys, sub, unpack = KEYS, string.sub, table.unpack or unpack
local tokens, length, record_ttl = ARGV[1], tonumber(ARGV[2]), ARGV[3] ~= '' and ARGV[3]
local count = #tokens / length

-- A lock for which nobody waits needs no hand-off, and so no failover check.
local has_queues = call('EXISTS', unpack(keys, count + 1, 2 * count)) > 0
local holders, free, replies = read_holders(count), {}, { 1 }
for at = 1, count do
  if holders[at] == sub(tokens, (at - 1) * length + 1, at * length)
    and not (has_queues and call('EXISTS', keys[count + at]) == 1) then
    free[#free + 1] = keys[at]
    if ARGV[4] then
      --#include raise_fence.lua
      raise_fence(keys[2 * count + at], ARGV[3 + at])
    end
    if record_ttl then try('PEXPIRE', keys[2 * count + at], record_ttl) end
  else
    replies[#replies + 1] = at
    replies[#replies + 1] = false
  end
end
-- No error may end the script after this: a release that is repeated looks like a lost lock.
if free[1] then call('DEL', unpack(free)) end
return replies
