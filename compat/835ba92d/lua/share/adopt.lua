-- share/adopt.lua: take over a share whose holder has passed on its owner token, or turn a mutex
-- into a share (a downgrade). Admits the waiters that fit then. Idempotent by the new owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] to ARGV[5] as in the mutex's adopt.lua. If the giver is a share, the new token has the
--         same weight and limit
-- returns what that script returns

--#include keys.lua
--#include clock.lua
local token, giver = ARGV[1], ARGV[5]

-- Write first, so that a replica refuses instead of answering from stale data.
local written = pcall('PEXPIRE', grant, ARGV[4])
if type(written) == 'table' then return written end
local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
local has_queue, pause_left = call('EXISTS', queue) == 1, nil
--#include gate.lua
if pause_left then return { now_us, 0, 0, 0, pause_left } end

--#include group.lua
local fence = '-' .. now_us
if holds(giver) or holds(token) then
  if holder == giver then holder = false end
  -- The new token enters first, so that the group is never empty.
  fence = give(token, string.sub(string.match(ARGV[3], '^ %d+ (.*)'), #token + 1), ARGV[2])
  if giver ~= token then leave(giver) end
  --#include admit.lua
  admit()
  needs_hint, led = true, nil
end
save()
return fence
