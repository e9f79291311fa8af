-- prove.lua: ends the failover pause, after the client has checked at the previous primary that
-- this server has all its writes.
--
-- KEYS[1] era      the server's era record (see era_record.lua and records.lua)
-- ARGV[1] history  the replication id that was checked
-- ARGV[2] run      the run_id of the previous primary
-- ARGV[3] found    how many replicas have both replication ids, including the previous primary
-- ARGV[4] replicas the client's `acknowledged_by`
-- returns 1 the pause is ended, 0 the records no longer wait for this proof, -1 too few replicas

--#include role.lua
--#include clock.lua
--#include records.lua
--#include marks.lua

local info, refusal = read_replication()
if refusal then return refusal end
local now_us, failure = read_clock()
if failure then return failure end
local key, history = KEYS[1], ARGV[1]
local record, lineage = read_era(key), read_lineage(key)
-- Another failover may have happened since the check.
if not string.find(info, 'master_replid:' .. history, 1, true) then return 0 end
if not record or record.history ~= history or record.state ~= BEGUN then return 0 end
if lineage.history ~= history or lineage.former_run ~= ARGV[2] then return 0 end

-- The replicas that were not found may have acknowledged leases of another primary in between. The
-- proof ends the pause for all clients, so it must satisfy those that left the marks too.
local marks = lineage.ancestors or ''
local marked = math.max(mark_of(marks, record.since, 0), mark_of(marks, lineage.former_since, 0))
if tonumber(ARGV[3]) < math.max(tonumber(ARGV[4]), marked) then return -1 end

lineage.former_run, lineage.lifted = nil, record.since
local former = { since = lineage.former_since, state = lineage.former_state }
local pause = carried_over(former, record.longest, now_us)
if kind_of(former) == YOUNG_WAIT then
  -- Its start may have moved, and its mark moves with it (see marks.lua).
  lineage.ancestors = lineage.ancestors and string.gsub(lineage.ancestors, '!' .. former.since, '!' .. pause.since)
end
write_era(key, record, history, pause, record.longest, KEPT_MS)
write_lineage(key, lineage)
return 1
