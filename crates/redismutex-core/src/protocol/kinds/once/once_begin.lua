-- once_begin.lua: begin the run that is due, unless it had its turn. The start is noted in the same
-- step, so a host that dies has had its turn. Idempotent by owner token.
--
-- KEYS[1] lock    the lock record
-- KEYS[2] last    string: the last run, "<due ms> <started ms> <finished ms> <tries> <exit code>
--                 <length of token> <token><label>"; finished is 0 while it runs, tries is 0 if it
--                 did not begin after all
-- ARGV[1] token   owner token of the holder; empty: only look
-- ARGV[2] due     ms: since when the run is due, by the server's clock
-- ARGV[3] next    ms: when the next one will be
-- ARGV[4] tries   how often the run may begin: again only where it failed
-- ARGV[5] kept    ms that the record is kept
-- ARGV[6] owner   " <length of token> <token><label>"
-- returns {what, server time ms, last run or nil, 1 where that is under way, else 0}; what is
--         run     it has begun
--         done    it had its turn
--         wait    it is due, and the lock is not ours
--         other   at this time another one is due

-- Redis 6 needs this to write after it has read the clock; newer servers do it anyway.
if redis.replicate_commands then redis.replicate_commands() end
local call, token, due = redis.call, ARGV[1], ARGV[2]
--#include clock.lua
--#include role.lua
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local holder, record = call('GET', KEYS[1]), call('GET', KEYS[2])

local last, finished, tries, code, length, start =
  string.match(record or '', '^(%d+) %d+ (%d+) (%d+) (%d+) (%d+) ()')
local runner = last and string.sub(record, start, start + length - 1)
local function answer(what)
  return { what, now, record, runner and runner == holder and finished == '0' and 1 or 0 }
end

if now < tonumber(due) or now >= tonumber(ARGV[3]) then return answer('other') end
local begun = last and tries ~= '0'
if begun and last == due then
  -- The reply was lost, and it is asked again.
  if runner == token and token ~= '' then return answer('run') end
  if finished ~= '0' and code == '0' or tonumber(tries) >= tonumber(ARGV[4]) then return answer('done') end
elseif begun and tonumber(last) > tonumber(due) then
  -- The server's clock was set back, or another calendar was used.
  return answer('done')
else
  tries = 0
end
if token == '' or holder ~= token then return answer('wait') end
record = string.format('%s %.0f 0 %.0f 0', due, now, tries + 1) .. ARGV[6]
-- A server at maxmemory accepts SET only from a script that has already written.
call('PEXPIRE', KEYS[2], ARGV[5])
call('SET', KEYS[2], record, 'PX', ARGV[5])
return { 'run', now, record, 1 }
