-- settle.lua: returns the server's history (its replication id) and the rest of its pause. Starts a
-- pause in a new history: after a failover, after a restart, or with another server's data.
--
-- KEYS[1] era      the era record (see era.lua); absent: the server has no slot to keep one in
-- ARGV[1] longest  ms: no lease is longer
-- ARGV[2] known    the history that the client knew before; empty: none
-- ARGV[3] replicas '-': replicas need not confirm; otherwise the history that enough of them have
--                  confirmed, or '' if there is none yet
-- ARGV[4] history, ARGV[5] since, ARGV[6] state
--                  the record of the server itself, if KEYS[1] belongs to one slot of a cluster.
--                  ARGV[4] 'service' instead: another server may have been the primary before.
--                  Or 'shard': KEYS[1] belongs to a cluster node's home slot, and ARGV[5] lists the
--                  era records of possible former home slots, separated by spaces
-- ARGV[7] home     '1': the slot of KEYS[1] is the server's new home slot
-- returns {history, ms for which the server settles, longest lease in ms, since, state}; the
--         history is empty if scripts get none from INFO

-- The expiry of a slot's record. The record moves with its slot, and may start a pause on the new
-- server. A slot that was unused for this long has no lease to wait for.
local SLOT_KEPT_MS = 3600000
local KEPT_MS = 2592000000
-- The states of an era record (see era.lua).
local UNCONFIRMED, PAUSED, PRISTINE = '0', '1', '2'

local call, pcall = redis.call, redis.pcall
--#include role.lua
local history = string.match(type(info) == 'string' and info or '', 'master_replid:(%x+)')
--#include clock.lua

local function read(key)
  local record = key and pcall('GET', key)
  return string.match(type(record) == 'string' and record or '', '^(%x+) %d+ (%d+) (%d+) ([012])$')
end
local known, since, longest, state = read(KEYS[1])
longest = math.max(tonumber(longest or 0), tonumber(ARGV[1]))
-- The clock may have been set back.
if since and known == history and since > now_us then since = now_us end
local function left() return math.max(0, math.floor((since - now_us) / 1000) + longest + 1) end
-- Without INFO only a pause that other clients have recorded is known.
if not history then
  return { '', state == PAUSED and since <= now_us and left() or 0, longest, '0', PRISTINE }
end

-- The latest instant at which the server can have started: its uptime is rounded, and perhaps up.
local function started()
  local seconds = string.match(call('INFO', 'server'), 'uptime_in_seconds:(%d+)')
  return string.format('%.0f', now_us - math.max(0, (seconds or 0) - 1) * 1000000)
end

-- Whether this history began with a restart, because no replica can have taken over. A promoted
-- server loses the sign of its promotion when its first replica attaches.
local function began_with_restart()
  -- A replica that restarts as a primary shows no sign of having taken over.
  if ARGV[4] == 'service' then return false end
  local no_replicas = { 'connected_slaves:0\r', 'repl_backlog_active:0\r', 'master_replid2:' .. string.rep('0', 40) }
  for _, word in ipairs(no_replicas) do
    if not string.find(info, word, 1, true) then return false end
  end
  return true
end

local needs_replicas, server_since, server_state = ARGV[3] ~= '-', nil, nil
-- If another slot has a record of an earlier history: when the last pause in such a record began.
local earlier_since = nil
if ARGV[4] == history then
  server_since, server_state = ARGV[5], ARGV[6]
elseif ARGV[4] == 'shard' and known ~= history and ARGV[2] ~= history then
  -- The slot may have just arrived: the server's pause is then recorded in another one. Keys of
  -- other slots cannot be declared; a server that refuses them counts as one without such records.
  for key in string.gmatch(ARGV[5], '%S+') do
    local other, other_since, _, other_state = read(key)
    local counts = other_state == PAUSED
      or (other_state == PRISTINE and ARGV[2] == '' and not needs_replicas)
    if other == history and counts and other_since <= now_us then
      server_since, server_state = other_since, other_state
      if other_state == PAUSED then break end
    elseif other and other ~= history then
      local began = other_state == PRISTINE and '' or other_state == PAUSED and other_since or now_us
      if began >= (earlier_since or '') then earlier_since = began end
    end
  end
end

local is_slot = server_state ~= nil
if known == history then
  local is_open = state == UNCONFIRMED or (state == PRISTINE and left() > 0)
  -- A server pause that began before the slot arrived does not cover the slot.
  if is_open and is_slot and server_state == PAUSED and since <= server_since then
    since, state = server_since, PAUSED
  elseif state == UNCONFIRMED then
    -- Until enough replicas follow this server, the previous primary may still get leases
    -- acknowledged.
    if not needs_replicas or ARGV[3] == history then since, state = now_us, PAUSED end
  elseif is_open and needs_replicas then
    state = UNCONFIRMED
  elseif is_open and ARGV[2] ~= '' and ARGV[2] ~= history then
    since, state = now_us, PAUSED
  end
elseif is_slot and (not known or string.find(info, 'master_replid2:' .. known, 1, true)) then
  -- The slot was here before the server's last failover, or was long unused: it takes the server's
  -- state.
  since, state = server_since, server_state
elseif is_slot and state ~= UNCONFIRMED and (state == PRISTINE or now_us - since > 2000 * longest) then
  -- The slot came with all its locks from a server whose pause was over; that server has another
  -- clock, so twice the pause must have passed. Or this server has restarted with old data. The
  -- slot takes the server's state, and waits for all leases from before the start.
  since = server_state == PRISTINE and started() or server_since
  state = server_state == UNCONFIRMED and UNCONFIRMED or PAUSED
elseif needs_replicas then
  since, state = now_us, UNCONFIRMED
else
  -- Without a record nothing is known to be lost, unless the client knew an earlier history, or the
  -- server has taken over from a primary whose last writes it may have missed.
  local before = string.match(info, 'master_replid2:(%x+)') or ''
  local may_forget = earlier_since or known or ARGV[2] ~= '' or string.find(before, '[^0]')
  local start = began_with_restart() and started() or now_us
  -- The slot has come from a server that had not settled, or the data was lost while this one ran.
  if is_slot or ARGV[2] == history or state == UNCONFIRMED then start = now_us end
  -- A pause from the previous history continues.
  if state == PAUSED and since > start then start = since end
  if earlier_since and earlier_since > start then start = earlier_since end
  since, state = start, may_forget and PAUSED or PRISTINE
end

local over = since
if state == UNCONFIRMED then
  over = string.rep('9', 16)
elseif state == PAUSED then
  over = string.format('%.0f', since + (longest + 1) * 1000)
end
-- Always write, which renews the record's expiry. Every client calls this at least once a day.
local kept = ARGV[4] == history and ARGV[7] ~= '1' and math.max(SLOT_KEPT_MS, 2 * longest) or KEPT_MS
local record = string.format('%s %s %s %d %s', history, over, since, longest, state)
if KEYS[1] then
  kept = string.format('%.0f', kept)
  -- A server at maxmemory accepts SET only from a script that has already written.
  call('PEXPIRE', KEYS[1], kept)
  call('SET', KEYS[1], record, 'PX', kept)
end
local pause = state == PRISTINE and 0 or state == UNCONFIRMED and longest or left()
return { history, pause, longest, since, state }
