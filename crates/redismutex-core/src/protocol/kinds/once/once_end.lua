-- once_end.lua: record the end time and exit code of a run, if it is still the last run. A run that
-- never started does not count as an attempt. If a failover or a restart has lost the start, the
-- holder of the lock writes the whole record, so that the run is not repeated.
--
-- KEYS[1] lock, KEYS[2] last (see once_begin.lua); with ARGV[10] also KEYS[3] queue, KEYS[4] grant
-- ARGV[1] token   owner token under which the run began
-- ARGV[2] code    exit code; 0: success; empty: the run never started
-- ARGV[3] due, ARGV[4] started, ARGV[5] tries, ARGV[6] kept, ARGV[7] owner, ARGV[8] lasting
--                 as once_begin.lua has recorded them; optional, and only with an exit code
-- ARGV[9] releasing    optional: the holder has begun its release. It may no longer restore its
--                      lock, so a free lock counts as its own
-- ARGV[10] record_ttl  optional: release the lock too (see release_unawaited.lua)
-- returns 2 recorded and released, 1 recorded, 0 another run has begun since

if redis.replicate_commands then redis.replicate_commands() end
local record = redis.call('GET', KEYS[2])
local due, started, finished, tries, last_code, length, start =
  string.match(record or '', '^(%d+) (%d+) (%d+) (%d+) (%d+) (%d+) ()')

local function now_ms()
  local time = redis.call('TIME')
  return string.format('%.0f', time[1] * 1000 + math.floor(time[2] / 1000))
end

--#include release_unawaited.lua
local function recorded()
  return release_unawaited(KEYS[1], KEYS[3], KEYS[4], ARGV[1], ARGV[10])
end

local function restore()
  local has_succeeded = finished ~= '0' and last_code == '0'
  local is_earlier_attempt = due == ARGV[3] and tries + 0 < ARGV[5] + 0 and not has_succeeded
  if due and not is_earlier_attempt and due + 0 >= ARGV[3] + 0 then return 0 end
  local holder = redis.call('GET', KEYS[1]) or (ARGV[9] and ARGV[1])
  if holder ~= ARGV[1] then return 0 end
  local whole = table.concat({ ARGV[3], ARGV[4], now_ms(), ARGV[5], ARGV[2] }, ' ') .. ARGV[7]
  --#include store_run.lua
  store_run(KEYS[2], whole, ARGV[6], ARGV[8])
  return recorded()
end

if not due or string.sub(record, start, start + length - 1) ~= ARGV[1] then return ARGV[3] and restore() or 0 end
--#include replace_run.lua
-- If the end is already recorded, this is a retry after a lost reply.
if finished ~= '0' then
  replace_run(KEYS[2], record)
  return recorded()
end
local code, rest = ARGV[2], string.sub(record, start)
if code == '' then
  -- Undo the attempt. Remove the token too, so that a repeated request cannot undo another one.
  tries, code, length, rest = string.format('%.0f', tries - 1), '0', '0', string.sub(rest, length + 1)
else
  finished = now_ms()
end
local head = table.concat({ due, started, finished, tries, code, length }, ' ')
replace_run(KEYS[2], head .. ' ' .. rest)
return recorded()
