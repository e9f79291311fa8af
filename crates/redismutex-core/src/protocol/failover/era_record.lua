-- era_record.lua: the format of the era record. No other part knows what its digits stand for.
--
-- "<history> <over> <since> <longest lease in ms> <state>". <history> is a replication id. The
-- pause lasts from <since> to <over>, in us of server time. A pause is a table { since, state },
-- with the field `added_ms` if it outlasts the longest lease.
--
-- A later release may append fields, each after a space. A reader ignores them, and a rewrite under
-- the same <history> keeps them. That holds for `inherited` and for the cut record too.

-- The pause waits for replicas, has begun, or is not needed because no grant is known to be lost.
local UNCONFIRMED, BEGUN, PRISTINE = '0', '1', '2'
-- The two kinds of a pause that has begun.
local YOUNG_WAIT, LOST_GRANTS = 'young wait', 'lost grants'
-- The start of a pause that an operator has ended, in 2001. A client may reopen a pristine pause,
-- or one whose end alone was moved. No longer lease and no slot move revives one this old.
local ENDED_BY_OPERATOR = '1000000000000000'
-- After a promotion behind one address, a pause is this much longer. The former primary can count
-- for 5 s after a client's cache of the address, which lasts for 5 s, has expired.
local ADDRESS_MOVE_MS = '$ADDRESS_MOVE_MS'

-- Returns { history, over, since, longest, state, unknown }, which is a pause too, or nil if `text`
-- is no era record. Only `longest` is a number. `unknown` is empty or begins with a space.
--
-- Stored format 7 pads some lengths with ADDRESS_MOVE_MS, and marks them by a leading zero. Where
-- that zero was lost, only the `lineage_longest` shows the padding. The last release reads it so
-- too, and would cut a longer lease if check_era.lua did not put that into the lineage.
local function parse_era(text, lineage_longest)
  local history, over, since, length, state, unknown = string.match(text, '^(%x+) (%d+) (%d+) (%d+) ([012])(.*)$')
  if not history or string.find(unknown, '^[^ ]') then return end
  local longest = length - (string.find(length, '^0%d') and ADDRESS_MOVE_MS or 0)
  local is_padded = lineage_longest and tonumber(lineage_longest) == longest - ADDRESS_MOVE_MS
  if is_padded then longest = longest - ADDRESS_MOVE_MS end
  return { history = history, over = over, since = since, longest = longest, state = state, unknown = unknown }
end

local function format_era(history, pause, longest)
  local over = pause.since
  if pause.state == UNCONFIRMED then
    over = string.rep('9', 16)
  elseif pause.state == BEGUN then
    over = string.format('%.0f', pause.since + (longest + (pause.added_ms or 0) + 1) * 1000)
  end
  return table.concat({ history, over, pause.since, string.format('%.0f', longest), pause.state }, ' ')
end

-- Whether a pause has begun and outlasts its longest lease, because the former primary may still
-- have clients behind the same address.
local function awaits_address(record)
  return record.state == BEGUN and record.over - record.since > (record.longest + 1) * 1000
end

-- UNCONFIRMED, PRISTINE, YOUNG_WAIT or LOST_GRANTS. The wait at a young server begins at a whole
-- second, and its `since` is the microsecond before. So the kind survives wherever a start is
-- copied: to a slot, to a replica, or into the lineage record.
local function kind_of(pause)
  if pause.state ~= BEGUN then return pause.state end
  return string.sub(pause.since, -6) == '999999' and YOUNG_WAIT or LOST_GRANTS
end

local function young_wait_from(start_s)
  return { since = string.format('%.0f', start_s * 1000000 - 1), state = BEGUN }
end

local function young_start_us(wait) return wait.since + 1 end
