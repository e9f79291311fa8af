-- once_end.lua: record the end time and exit code of a run, if it is still the last run. A run that
-- never started does not count as an attempt.
--
-- KEYS[1] lock, KEYS[2] last (see once_begin.lua)
-- ARGV[1] token   owner token under which the run began
-- ARGV[2] code    exit code; 0: success; empty: the run never started
-- returns 1 recorded, 0 another run has begun since

if redis.replicate_commands then redis.replicate_commands() end
local record = redis.call('GET', KEYS[2])
local due, started, finished, tries, length, start =
  string.match(record or '', '^(%d+) (%d+) (%d+) (%d+) %d+ (%d+) ()')
if not due or string.sub(record, start, start + length - 1) ~= ARGV[1] then return 0 end
-- If the end is already recorded, this is a retry after a lost reply.
if finished ~= '0' then return 1 end
local code, rest = ARGV[2], string.sub(record, start)
if code == '' then
  -- Undo the attempt. Remove the token too, so that a repeated request cannot undo another one.
  tries, code, length, rest = string.format('%.0f', tries - 1), '0', '0', string.sub(rest, length + 1)
else
  local time = redis.call('TIME')
  finished = string.format('%.0f', time[1] * 1000 + math.floor(time[2] / 1000))
end
local head = table.concat({ due, started, finished, tries, code, length }, ' ')
-- A server at maxmemory accepts SET only from a script that has already written.
local left = redis.call('PTTL', KEYS[2])
if left > 0 then redis.call('PEXPIRE', KEYS[2], string.format('%.0f', left)) end
redis.call('SET', KEYS[2], head .. ' ' .. rest, 'KEEPTTL')
return 1
