-- settle.lua: which history this server is in, and for how long it settles. Begins to settle where
-- that is a new one: after a failover, after a restart, or where the data is another server's.
--
-- KEYS[1] era      the era record (see era.lua); absent: the server has no slot to keep one in
-- ARGV[1] longest  ms: no lease is longer
-- ARGV[2] known    the history that the client knew before; empty: none
-- ARGV[3] replicas '-': replicas need not confirm; otherwise the history that enough of them have
--                  confirmed, or '' if there is none yet
-- ARGV[4] history, ARGV[5] since, ARGV[6] state
--                  the record of the server itself, if KEYS[1] belongs to one slot of a cluster.
--                  ARGV[4] 'service' instead: another server may have been the primary before
-- ARGV[7] speaks   '1': that slot speaks for the server from now on
-- returns {history, ms for which the server settles, longest lease in ms, since, state}; the
--         history is empty if this user may not run INFO

-- The record of a slot: a slot that moves to another server brings it along, and settles there. One
-- that was not used for so long has nothing to wait for.
local SLOT_KEPT_MS = 3600000
local KEPT_MS = 2592000000

local info = redis.pcall('INFO', 'replication')
if type(info) ~= 'string' then return { '', 0, ARGV[1], '0', '2' } end
if not string.find(info, 'role:master', 1, true) then return redis.error_reply('READONLY this server is a replica') end
local history = string.match(info, 'master_replid:(%x+)')
local time = redis.call('TIME')
local now = time[1] .. string.sub('00000' .. time[2], -6)

local record = KEYS[1] and redis.pcall('GET', KEYS[1])
if type(record) ~= 'string' then record = '' end
local known, since, longest, state = string.match(record, '^(%x+) %d+ (%d+) (%d+) ([012])$')
longest = math.max(longest or 0, ARGV[1])
-- The clock may have been set back.
if known == history and since > now then since = now end
local function left() return math.max(0, math.floor((since - now) / 1000) + longest + 1) end

-- The least uptime in seconds, if no replica can have taken over: then a new history began with a
-- restart. The first replica makes a promoted server forget that it was promoted.
local function uptime()
  -- A replica that restarts as a primary shows no sign of having taken over.
  if ARGV[4] == 'service' then return 0 end
  local no_replicas = { 'connected_slaves:0\r', 'repl_backlog_active:0\r', 'master_replid2:' .. string.rep('0', 40) }
  for _, word in ipairs(no_replicas) do
    if not string.find(info, word, 1, true) then return 0 end
  end
  -- Rounded, and perhaps up.
  local seconds = string.match(redis.call('INFO', 'server'), 'uptime_in_seconds:(%d+)')
  return math.max(0, (seconds or 0) - 1)
end

local is_slot, needs_replicas = ARGV[4] == history, ARGV[3] ~= '-'
if known == history then
  local is_open = state == '0' or (state == '2' and left() > 0)
  -- A pause of the server that began before the slot came says nothing of the slot.
  if is_open and is_slot and ARGV[6] == '1' and since <= ARGV[5] then
    since, state = ARGV[5], '1'
  elseif state == '0' then
    -- Until enough replicas follow this server, the one before it may still have leases
    -- acknowledged.
    if not needs_replicas or ARGV[3] == history then since, state = now, '1' end
  elseif is_open and needs_replicas then
    state = '0'
  elseif is_open and ARGV[2] ~= '' and ARGV[2] ~= history then
    since, state = now, '1'
  end
elseif is_slot and (not known or string.find(info, 'master_replid2:' .. known, 1, true)) then
  -- It was here before the server's last failover, or was not used for long: it stands as the
  -- server does.
  since, state = ARGV[5], ARGV[6]
elseif is_slot and state ~= '0' and (state == '2' or now - since > 2000 * longest) then
  -- It came with all its locks from a server that had settled. That one has another clock, so twice
  -- the time has to be over. Or this server has restarted with old data: it stands as the server
  -- does, and waits for all that was granted before the start.
  since, state = ARGV[5], ARGV[6] == '0' and '0' or '1'
elseif needs_replicas then
  since, state = now, '0'
else
  -- Without any record there is nothing to forget, but for somebody who was here before, or where
  -- the server has taken over from another one, of whose last writes it may not have heard.
  local before = string.match(info, 'master_replid2:(%x+)') or ''
  local may_forget = known or ARGV[2] ~= '' or string.find(before, '[^0]')
  local start = string.format('%.0f', now - uptime() * 1000000)
  -- The slot has come from a server that had not settled, or the data was lost while this one ran.
  if is_slot or ARGV[2] == history or state == '0' then start = now end
  -- A pause that goes on here under another name.
  if state == '1' and since > start then start = since end
  since, state = start, may_forget and '1' or '2'
end

local over = since
if state == '0' then
  over = string.rep('9', 16)
elseif state == '1' then
  over = string.format('%.0f', since + (longest + 1) * 1000)
end
-- Always a write, once a day by every client.
local kept = is_slot and ARGV[7] ~= '1' and math.max(SLOT_KEPT_MS, 2 * longest) or KEPT_MS
record = string.format('%s %s %s %d %s', history, over, since, longest, state)
if KEYS[1] then redis.call('SET', KEYS[1], record, 'PX', kept) end
return { history, state == '2' and 0 or state == '0' and longest or left(), longest, since, state }
