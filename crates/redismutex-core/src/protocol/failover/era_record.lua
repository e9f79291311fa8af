-- era_record.lua: the format of the era record. No other part parses it.
--
-- "<history> <over> <since> <longest lease in ms> <state>". <history> is a replication id. The
-- pause lasts from <since> to <over>, in us of server time. State 0: too few replicas have
-- confirmed that id; 1: the pause has begun; 2: no client knew an earlier id, so there is no pause.

-- The five fields as text, or nil if `text` is no era record.
local function parse_era(text)
  return string.match(text, '^(%x+) (%d+) (%d+) (%d+) ([012])$')
end

-- Whether a pause that has begun outlasts its longest lease, because the former primary may still
-- have clients behind the same address.
local function awaits_address(over, since, longest)
  return over - since > (longest + 1) * 1000
end
