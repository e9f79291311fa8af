-- declare.lua: notes how long the leases of a family of keys may be.
--
-- KEYS[1] leases   the hash (see leases.lua)
-- ARGV[1] family   its field
-- ARGV[2] horizon  s: the longest lease on which the client relies there
-- ARGV[3] client   the client's name, stored with the greatest bound
-- ARGV[4] 'keys=never' if the client relies on the whole pause
-- returns {ms since the family's last raise, INFO replication if that raise has not settled}

--#include clock.lua
--#include leases_life.lua
local SETTLES_AFTER_MS = '$SETTLES_AFTER_MS'
local leases, family, horizon = KEYS[1], ARGV[1], ARGV[2]

local now_us, failure = read_clock()
if failure then return failure end
local bound, raised = string.match(read_field(leases, family), '^(%d+) (%d+)')
if not bound or tonumber(bound) < tonumber(horizon) then bound, raised = horizon, now_us end
local has_clock_gone_back = tonumber(raised) > tonumber(now_us)
if has_clock_gone_back then raised = now_us end
-- Always write, because WAIT covers only the writes of its own connection.
local written = redis.pcall('HSET', leases, family, bound .. ' ' .. raised)
if type(written) == 'table' then return written end
if (read_number(leases, 'greatest') or 0) < tonumber(horizon) then
  redis.call('HSET', leases, 'greatest', horizon .. ' ' .. ARGV[3])
end
if ARGV[4] == 'keys=never' then require_whole_pauses(leases, now_us) else keep_leases(leases, now_us) end

local age_ms = math.floor((now_us - raised) / 1000)
local info = age_ms < SETTLES_AFTER_MS and redis.pcall('INFO', 'replication')
return { age_ms, type(info) == 'string' and info or '' }
