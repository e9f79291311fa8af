-- era_record.lua: the format of the era record. No other part parses it.
--
-- "<history> <over> <since> <longest lease in ms> <state>". <history> is a replication id. The
-- pause lasts from <since> to <over>, in us of server time. State 0: too few replicas have
-- confirmed that id; 1: the pause has begun; 2: no client knew an earlier id, so there is no pause.
--
-- A later release may append fields, each after a space. A reader ignores them, and a rewrite under
-- the same <history> keeps them. That holds for `inherited` and for the cut record too.
--
-- A length with a leading zero is padded: it is the longest lease and ADDRESS_MOVE_MS. Only stored
-- format 7 has such lengths, and no script here writes one.

-- After a promotion behind one address, a pause is this much longer. The former primary can count
-- for 5 s after a client's cache of the address, which lasts for 5 s, has expired.
local ADDRESS_MOVE_MS = '$ADDRESS_MOVE_MS'

-- The five fields and the unknown ones, or nil if `text` is no era record. All but the longest
-- lease are text. The unknown fields are one string, which is empty or begins with a space.
local function parse_era(text)
  local history, over, since, length, state, unknown = string.match(text, '^(%x+) (%d+) (%d+) (%d+) ([012])(.*)$')
  if not history or string.find(unknown, '^[^ ]') then return end
  local padding_ms = string.find(length, '^0%d') and ADDRESS_MOVE_MS or 0
  return history, over, since, length - padding_ms, state, unknown
end

-- Whether a pause that has begun outlasts its longest lease, because the former primary may still
-- have clients behind the same address.
local function awaits_address(over, since, longest)
  return over - since > (longest + 1) * 1000
end
