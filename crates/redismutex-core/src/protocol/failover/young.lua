-- young.lua: records the wait at a young primary of Sentinel or a cluster, because a planned
-- failover to an older replica would escape a wait that only the clients know. No I/O. The numbers
-- are the rows of the table in docs/internals/protocol.md.
--
-- The wait is stored as a pause that has begun. It is shorter than the longest lease, so its start
-- is moved back.

--#include records.lua

local US_PER_S = 1000000

-- When the recorded wait ends, or 0 if `pause` is none. A longer lease does not move that end.
local function recorded_end_us(pause, facts)
  if kind_of(pause) ~= YOUNG_WAIT then return 0 end
  local is_recorded = facts.record and facts.record.since == pause.since
  return young_start_us(pause) + (is_recorded and facts.record.longest or facts.longest) * US_PER_MS
end

-- The pause to store in place of the `decided` one.
local function with_young_wait(decided, facts)
  -- Row 20, a pause for lost grants takes the place of the wait.
  if not is_unsuspected(decided) then return decided end
  local now_us = tonumber(facts.now)
  local end_us = recorded_end_us(decided, facts)
  -- An uptime grows at whole seconds, so rounding down gives all clients the same end.
  local asked_us = math.floor((facts.young_until or 0) / US_PER_S) * US_PER_S
  if asked_us > now_us then end_us = math.max(end_us, asked_us) end
  if end_us == 0 then return decided end
  -- Row 21, the wait lasts until the latest end that a client has asked for.
  local start_s = math.ceil((end_us - facts.longest * US_PER_MS) / US_PER_S)
  -- A start in the future would look like a clock that was set back. A later call completes it.
  local wait = young_wait_from(math.min(start_s, math.floor(now_us / US_PER_S)))
  return wait.since == decided.since and decided or wait
end
