-- records.lua: reads and writes an era record (see era.lua), and the lineage record beside it.
--
-- A lineage record is "<history> <run> <ancestors> <cause> <former run> <former since> <former
-- state> <lifted> <longest> <setter>", with "-" for an empty field:
--   history, run  the server's replication id and run_id
--   ancestors     its earlier replication ids, newest first, separated by commas. Byte counts
--                 follow as further items, "#<last 16 digits of an id>=<bytes>;": how much
--                 the primary with that id had read as a replica. Older clients copy this list and
--                 may cut it short, so each count names its id and has an end mark
--   cause         why its last failover pause began
--   former ...    while a proof may still end the pause: the run_id of the previous primary, and
--                 the start and state of that primary's pause
--   lifted        the start of the pause that a proof has ended
--   setter        the client that raised the length of the pause to <longest> ms
--
-- The lineage key is not in KEYS, so that an ACL that allows only the era key loses only the proof.

local KEPT_MS = 2592000000
-- The pause waits for replicas, has begun, or is not needed because no grant is known to be lost.
local UNCONFIRMED, PAUSED, PRISTINE = '0', '1', '2'
local LINEAGE_FIELDS = { 'history', 'run', 'ancestors', 'cause', 'former_run', 'former_since',
  'former_state', 'lifted', 'longest' }

local function get(key)
  local text = key and pcall('GET', key)
  return type(text) == 'string' and text or ''
end

-- The key `name` in the slot of the era record.
local function beside_era(name) return KEYS[1] and string.sub(KEYS[1], 1, -4) .. name end

-- Returns the replication id, the start of the pause, the longest lease and the state.
local function read_era(key) return string.match(get(key), '^(%x+) %d+ (%d+) (%d+) ([012])$') end

local function write_era(history, since, longest, state, kept)
  local over = since
  if state == UNCONFIRMED then
    over = string.rep('9', 16)
  elseif state == PAUSED then
    over = string.format('%.0f', since + (longest + 1) * 1000)
  end
  kept = string.format('%.0f', kept)
  -- A server at maxmemory accepts SET only from a script that has already written.
  call('PEXPIRE', KEYS[1], kept)
  call('SET', KEYS[1], string.format('%s %s %s %.0f %s', history, over, since, longest, state), 'PX', kept)
end

local function read_lineage()
  local pattern = '^' .. string.rep('(%S+) ', #LINEAGE_FIELDS) .. '(.*)$'
  local words, lineage = { string.match(get(beside_era('lineage')), pattern) }, {}
  for at, name in ipairs(LINEAGE_FIELDS) do lineage[name] = words[at] ~= '-' and words[at] or nil end
  lineage.setter = words[#LINEAGE_FIELDS + 1]
  return lineage
end

-- Returns the text of the record.
local function write_lineage(lineage)
  local text = ''
  for _, name in ipairs(LINEAGE_FIELDS) do text = text .. (lineage[name] or '-') .. ' ' end
  text = text .. (lineage.setter or '')
  pcall('SET', beside_era('lineage'), text, 'PX', string.format('%.0f', KEPT_MS))
  return text
end

-- The start and state of the pause after a change of replication id that lost no write. An
-- unfinished pause goes on. PRISTINE is kept only while a returning client may still turn it into
-- a pause, because it also makes a slot from another server pause.
local function carried_over(since, state, longest)
  if since > now_us then since = now_us end
  return since, now_us - since > 1000 * (longest + 1) and PAUSED or state
end
