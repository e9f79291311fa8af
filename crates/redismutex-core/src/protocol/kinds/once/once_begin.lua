-- once_begin.lua: begin the run that is due, unless its period has had a run. The start is recorded
-- in the same step, so the run counts even if its host dies. Idempotent by owner token.
--
-- KEYS[1] lock    the lock record
-- KEYS[2] last    string: the last run, "<due ms> <started ms> <finished ms> <tries> <exit code>
--                 <length of token> <token><label>"; finished is 0 while it runs, tries is 0 if it
--                 did not begin after all
-- ARGV[1] token       owner token of the holder; empty: only read the state
-- ARGV[2] due         ms: since when the run is due, by the server's clock
-- ARGV[3] next        ms: when the next run is due
-- ARGV[4] tries       maximum number of attempts; only a failed run is repeated
-- ARGV[5] record_ttl  ms that the record is kept
-- ARGV[6] owner       " <length of token> <token><label>"
-- ARGV[7] delay       ms from a recorded failure until the next attempt; optional
-- returns {turn, server time ms, last run or nil, 1 if that run is in progress, else 0}; turn is
--         run     the run has begun
--         done    the period has had its run, or the next attempt is delayed until the server time
--                 in a fifth element
--         wait    the run is due, but the lock is not ours
--         other   the server's clock is in another period

-- Redis 6 needs this to write after it has read the clock; newer servers do it anyway.
if redis.replicate_commands then redis.replicate_commands() end
local call, token, due = redis.call, ARGV[1], ARGV[2]
--#include clock.lua
--#include role.lua
local now_us, failure = read_clock()
if failure then return failure end
local _, refusal = read_replication()
if refusal then return refusal end
local now = tonumber(string.sub(now_us, 1, -4))
local holder, record = call('GET', KEYS[1]), call('GET', KEYS[2])

local last, finished, tries, code, length, start =
  string.match(record or '', '^(%d+) %d+ (%d+) (%d+) (%d+) (%d+) ()')
local runner = last and string.sub(record, start, start + length - 1)
local function answer(turn, retry_at)
  return { turn, now, record, runner and runner == holder and finished == '0' and 1 or 0, retry_at }
end

if now < tonumber(due) or now >= tonumber(ARGV[3]) then return answer('other') end
local begun = last and tries ~= '0'
if begun and last == due then
  -- If this token has already begun the run, this is a retry after a lost reply.
  if runner == token and token ~= '' then return answer('run') end
  if finished ~= '0' and code == '0' or tonumber(tries) >= tonumber(ARGV[4]) then return answer('done') end
  if finished ~= '0' then
    -- The remaining attempts have to fit into the period.
    local delay = math.floor(math.min(tonumber(ARGV[7]) or 0, (ARGV[3] - finished) / ARGV[4]))
    if delay > 0 and now < finished + delay then return answer('done', finished + delay) end
  end
elseif begun and tonumber(last) > tonumber(due) then
  -- A later period has had a run: the server's clock was set back, or another schedule was used.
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
