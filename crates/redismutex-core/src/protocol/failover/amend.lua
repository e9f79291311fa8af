-- amend.lua: ends a failover pause or sets its length, at an operator's request.
--
-- KEYS[1] era      an era record (see era_record.lua)
-- ARGV[1] history  the replication id that the operator has seen
-- ARGV[2] scope    'server': the record describes the server; 'slot': one slot of a cluster node
-- ARGV[3] longest  the new length in ms, or '' to end the pause
-- ARGV[4] client   the operator's name, stored with a new length
-- returns 1 done, 0 the replication id has changed, or a pause prevents a new length

--#include role.lua
--#include clock.lua
--#include records.lua
--#include leases.lua

local info, refusal = read_replication()
if refusal then return refusal end
local now_us, failure = read_clock()
if failure then return failure end
if not string.find(info, 'master_replid:' .. ARGV[1], 1, true) then return 0 end
local is_server = ARGV[2] == 'server'
local record = read_era(KEYS[1])
-- A slot without a record inherits from its server.
if not record then return is_server and 0 or 1 end
local lineage = is_server and read_lineage(KEYS[1]) or {}
local history, since, longest, state = record.history, record.since, record.longest, record.state

if ARGV[3] == '' then
  -- A late proof would bring back the previous primary's pause.
  lineage.former_run = nil
  if since ~= ENDED_BY_OPERATOR then lineage.lifted = since end
  history, since, state = ARGV[1], ENDED_BY_OPERATOR, BEGUN
else
  local new, is_recent = tonumber(ARGV[3]), now_us - since < 1000 * (longest + 1)
  if history ~= ARGV[1] or state == UNCONFIRMED or (state == BEGUN and is_recent) then return 0 end
  if new > longest and not is_recent then
    -- The pause must stay over with the new length, also for a slot that moves (see inherit.lua).
    since = digits(math.min(tonumber(since), now_us - 2000 * (new + 1000)))
    -- Its mark moves with it (see marks.lua).
    lineage.ancestors = lineage.ancestors and string.gsub(lineage.ancestors, '!' .. record.since, '!' .. since)
  end
  longest, lineage.longest, lineage.setter = new, ARGV[3], ARGV[4]
  -- Declared leases would raise the length again.
  local leases = leases_beside(KEYS[1])
  if leases then redis.pcall('DEL', leases) end
end
local record_ttl = math.max(redis.call('PTTL', KEYS[1]), 2 * longest)
write_era(KEYS[1], record, history, { since = since, state = state }, longest, record_ttl)
if lineage.history == history then write_lineage(KEYS[1], lineage) end
return 1
