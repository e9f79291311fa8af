-- share/adopt.lua: take over a share whose holder has passed on its owner token, or turn a mutex
-- into a share (a downgrade). Admits the waiters that fit then. Idempotent by the new owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] to ARGV[5] as in the mutex's adopt.lua. If the giver is a share, the new token has the
--         same weight and limit
-- returns what that script returns

--#include admit.lua
--#include clock.lua
--#include gate.lua
--#include touch.lua
local token, giver = ARGV[1], ARGV[5]

local now_us, failure = read_clock()
if failure then return failure end
local holder = try('GET', lock)
failure = touch_record(grant, ARGV[4], false) or type(holder) == 'table' and holder
if failure then return failure end
local queue_exists = call('EXISTS', queue) == 1
local pause_left, refusal = read_pause(now_us)
if refusal then return refusal end
if pause_left then return { now_us, 0, 0, 0, pause_left } end

local group, fence = load_group(holder, now_us), '-' .. now_us
if holds(group, giver) or holds(group, token) then
  if group.holder == giver then group.holder = false end
  -- The new token enters first, so that the group is never empty.
  fence = give(group, token, label_of(ARGV[3], token), ARGV[2])
  if giver ~= token then leave(group, giver) end
  admit(group)
  group.needs_hint, group.former_first = true, nil
end
save(group, queue_exists)
return fence
