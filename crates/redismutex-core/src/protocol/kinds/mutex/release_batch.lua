-- release_batch.lua: runs release.lua for several holders that have no entry in a queue. After an
-- error the client sends each release separately.
--
-- KEYS    n locks, then their n queue keys (see keys.lua); then, with `record_ttl` or `fences`,
--         their n grant keys; then, if the server may have forgotten grants, era (see era.lua).
--         The other keys of a hand-off are derived, because sending them would slow every batch
-- ARGV[1] tokens      the n owner tokens, one after the other
-- ARGV[2] length      of each token
-- ARGV[3] record_ttl  as in release.lua
-- ARGV[4] fences      only on a quorum: n arguments, each as in release.lua
-- returns {1, position, reply, position, reply, ...}  each listed position (from 1) has its own
--         reply of release.lua, or nil if that failed or was skipped; all other locks are released

--#include calls.lua
--#include holders.lua
local keys, sub, unpack = KEYS, string.sub, table.unpack or unpack
local tokens, length, record_ttl = ARGV[1], tonumber(ARGV[2]), ARGV[3] ~= '' and ARGV[3]
local count = #tokens / length

local function release(KEYS, ARGV)
  --#script release.lua
end

-- A lock for which nobody waits needs no hand-off, and so no failover check.
local has_queues = call('EXISTS', unpack(keys, count + 1, 2 * count)) > 0
local holders, free, others = read_holders(count), {}, {}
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
    others[#others + 1] = at
  end
end
if free[1] then call('DEL', unpack(free)) end

-- No error may end the script from here on: a release that is repeated looks like a lost lock.
local has_grants = record_ttl or ARGV[4]
local era = keys[(has_grants and 3 or 2) * count + 1]
local replies, may_derive = { 1 }, nil
for _, at in ipairs(others) do
  local token, stem = sub(tokens, (at - 1) * length + 1, at * length), sub(keys[count + at], 1, -#'queue' - 1)
  local hands_off = holders[at] == token
  -- Some servers refuse an undeclared key, which would cut a hand-off short after its first write.
  -- Kvrocks does so only for a write, and raises even through `try`. No queue entry is empty.
  if hands_off and may_derive == nil then may_derive = pcall(call, 'ZREM', stem .. 'seen', '') end
  local has_run, reply = false, nil
  if may_derive or not hands_off then
    has_run, reply = pcall(release,
      { keys[at], stem .. 'queue', stem .. 'seen', stem .. 'grant', era, stem .. 'shown' },
      { token, '-', record_ttl, '', ARGV[3 + at] })
  end
  replies[#replies + 1] = at
  replies[#replies + 1] = has_run and type(reply) == 'number' and reply
end
return replies
