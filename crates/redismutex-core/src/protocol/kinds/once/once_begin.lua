-- once_begin.lua: begin the run that is due, unless its period has had a run. The start is recorded
-- in the same step, so the run counts even if its host dies. Idempotent by owner token.
--
-- KEYS[1] lock    the lock record
-- KEYS[2] last    string: the last run, "<due ms> <started ms> <finished ms> <tries> <exit code>
--                 <length of token> <token><label>"; finished is 0 while it runs, tries is 0 if it
--                 did not begin after all
-- ARGV[1] token       owner token of the holder; empty: only read the state
-- ARGV[2] due         ms: since when the run is due, by the server's clock
-- ARGV[3] next_due    ms: when the next run is due
-- ARGV[4] max_tries   maximum number of attempts; only a failed run is repeated
-- ARGV[5] record_ttl  ms that the record is kept
-- ARGV[6] owner       " <length of token> <token><label>"
-- ARGV[7] max_delay   ms from a recorded failure until the next attempt; optional
-- ARGV[8] lasting     1: the record is to outlast evictions (see store_run.lua); optional
-- returns {turn, server time ms, last run or nil, 1 if that run is in progress, else 0}; turn is
--         run     the run has begun
--         done    the period has had its run, or the next attempt is delayed until the server time
--                 in a fifth element
--         wait    the run is due, but the lock is not ours
--         other   the server's clock is in another period

-- Redis 6 needs this to write after it has read the clock; newer servers do it anyway.
if redis.replicate_commands then redis.replicate_commands() end
local call = redis.call
local lock_key, last_key = KEYS[1], KEYS[2]
local token = ARGV[1]
local due = ARGV[2]
local next_due = tonumber(ARGV[3])
local max_tries = tonumber(ARGV[4])
local record_ttl = ARGV[5]
local owner = ARGV[6]
local max_delay = tonumber(ARGV[7]) or 0
local only_reads = token == ''
--#include clock.lua
--#include role.lua
local now_us, failure = read_clock()
if failure then return failure end
local _, refusal = read_replication()
if refusal then return refusal end
local now = tonumber(string.sub(now_us, 1, -4))
local holder = call('GET', lock_key)
local record = call('GET', last_key)

-- The fields of the last run stay strings. All are nil if there is no valid record.
local last_due, finished_at, last_tries, exit_code, token_length, token_start =
  string.match(record or '', '^(%d+) %d+ (%d+) (%d+) (%d+) (%d+) ()')
local runner = last_due and string.sub(record, token_start, token_start + token_length - 1)
local has_begun = last_due and last_tries ~= '0'
local has_finished = last_due and finished_at ~= '0'
local is_in_progress = runner and runner == holder and not has_finished

local function answer(turn, retry_at)
  return { turn, now, record, is_in_progress and 1 or 0, retry_at }
end

if now < tonumber(due) or now >= next_due then return answer('other') end
-- A later period has had a run: the server's clock was set back, or another schedule was used.
if has_begun and tonumber(last_due) > tonumber(due) then return answer('done') end

local tries_in_period = 0
if has_begun and last_due == due then
  tries_in_period = tonumber(last_tries)
  -- If this token has already begun the run, this is a retry after a lost reply.
  if runner == token and not only_reads then
    --#include replace_run.lua
    replace_run(last_key, record)
    return answer('run')
  end
  local has_succeeded = has_finished and exit_code == '0'
  if has_succeeded or tries_in_period >= max_tries then return answer('done') end
  if has_finished then
    local failed_at = tonumber(finished_at)
    -- The remaining attempts have to fit into the period.
    local delay = math.floor(math.min(max_delay, (next_due - failed_at) / max_tries))
    if delay > 0 and now < failed_at + delay then return answer('done', failed_at + delay) end
  end
end
if only_reads or holder ~= token then return answer('wait') end

local new_record = string.format('%s %.0f 0 %.0f 0', due, now, tries_in_period + 1) .. owner
--#include store_run.lua
store_run(last_key, new_record, record_ttl, ARGV[8])
return { 'run', now, new_record, 1 }
