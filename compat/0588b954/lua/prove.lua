-- prove.lua: ends the failover pause, after the client has checked at the previous primary that
-- this server has all its writes.
--
-- KEYS[1] era      the server's era record (see era.lua and records.lua)
-- ARGV[1] history  the replication id that was checked
-- ARGV[2] run      the run_id of the previous primary
-- returns 1 the pause is ended, 0 the records no longer wait for this proof

local call, pcall = redis.call, redis.pcall
--#include role.lua
--#include clock.lua
--#include records.lua

local history, since, longest, state = read_era(KEYS[1])
local lineage = read_lineage()
-- Another failover may have happened since the check.
if type(info) ~= 'string' or not string.find(info, 'master_replid:' .. ARGV[1], 1, true) then return 0 end
if history ~= ARGV[1] or state ~= PAUSED then return 0 end
if lineage.history ~= history or lineage.former_run ~= ARGV[2] then return 0 end

lineage.former_run, lineage.lifted, longest = nil, since, tonumber(longest)
since, state = carried_over(lineage.former_since, lineage.former_state, longest)
write_era(history, since, longest, state, KEPT_MS)
write_lineage(lineage)
return 1
