-- share/skip_pause.lua: takes or adopts a share during the failover pause, for
-- after_failover=grant_at_once. The holders that the server shows still count. It overtakes the
-- waiters and admits none, because those may want the pause.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] to ARGV[4] as in the mutex's acquire.lua
-- ARGV[5] waiter  this acquisition's entry in the queue; empty: it has none
-- ARGV[6] giver   the owner token whose place it takes; absent: it takes a new share
-- returns what lock_only.lua returns for `acquire`

--#include clock.lua
--#include group.lua
--#include role.lua
local token, expiry, record_ttl = ARGV[1], ARGV[2], ARGV[4]
local own_entry, giver = ARGV[5], ARGV[6]

local now_us, failure = read_clock()
failure = failure or select(2, read_replication())
if failure then return failure end
local holder = try('GET', lock)
if type(holder) == 'table' then return holder end

local group = load_group(holder, now_us)
group.retention = record_ttl - expiry
local has_room
if giver then has_room = holds(group, giver) else has_room = fits(group, token) end
if not (has_room or holds(group, token)) then
  save(group, false)
  return { now_us, first_lease_left(group), 0, 1 }
end

if group.holder == giver then group.holder = false end
-- The new token enters first, so that the group is never empty.
local fence = give(group, token, label_of(ARGV[3], token), expiry)
if giver and giver ~= token then leave(group, giver) end
-- Otherwise the entry would get a second grant after the pause.
call('ZREM', queue, own_entry)
call('ZREM', seen, own_entry)
save(group, false)
return fence
