-- check_era.lua: returns the server's replication id (`history`) and the rest of its failover
-- pause. Starts a pause if the id is new: after a failover or a restart, or with another server's
-- data.
--
-- KEYS[1] era      the era record (see era.lua); absent: the server has no slot to keep one in
-- ARGV[1] longest  ms: no lease is longer
-- ARGV[2] known    the replication id that the client saw last, if any, followed by ' restarted' if
--                  the client has seen another server process since
-- ARGV[3] replicas '-': replicas need not confirm; otherwise the replication id that enough of them
--                  have confirmed, or '' if there is none yet
-- ARGV[4] client   the client's name, stored if the client lengthens the pause
-- ARGV[5] scope    what KEYS[1] describes:
--                  'server'   a server that no replica replaces
--                  'service'  a primary that may have replaced another
--                  'shard'    a cluster node, in its home slot. ARGV[6] lists the era keys of
--                             possible former home slots, separated by spaces
--                  'slot'     one slot of a cluster node. ARGV[6] to ARGV[10] are the node's
--                             history, since, state, ancestors and lifted (see records.lua)
--                  'home'     as 'slot', and the slot is the node's new home slot
-- returns {history, rest of the pause in ms, longest lease in ms, since, state, lineage record};
--         history is empty if scripts get no replication id from INFO

-- The TTL of a slot's era record. A slot that was unused for an hour has no lease, and its old
-- record could start a needless pause on the server that the slot moves to.
local SLOT_KEPT_MS = 3600000
local NO_HISTORY = string.rep('0', 40)

local call, pcall = redis.call, redis.pcall
--#include role.lua
local history = string.match(type(info) == 'string' and info or '', 'master_replid:(%x+)')
--#include clock.lua
--#include records.lua

local scope = ARGV[5]
local known, since, longest, state = read_era(KEYS[1])
local lengthens = tonumber(ARGV[1]) > tonumber(longest or 0)
longest = math.max(tonumber(longest or 0), tonumber(ARGV[1]))
-- If the pause begins in the future, the clock was set back: restart the pause now.
if since and known == history and since > now_us then since = now_us end
local function left() return math.max(0, math.floor((since - now_us) / 1000) + longest + 1) end
-- Without a replication id no failover is detected: report only a pause that others have recorded.
if not history then
  return { '', state == PAUSED and since <= now_us and left() or 0, longest, '0', PRISTINE, '' }
end
local before = string.match(info, 'master_replid2:(%x+)') or NO_HISTORY

-- The latest time at which the server can have started, given that its uptime may be rounded up.
local function started()
  local seconds = string.match(call('INFO', 'server'), 'uptime_in_seconds:(%d+)')
  return string.format('%.0f', now_us - math.max(0, (seconds or 0) - 1) * 1000000)
end

-- Whether the replication id surely comes from a restart, not a failover. The server must show no
-- sign of replicas, because a promoted server clears `master_replid2` when its first one attaches.
local function began_with_restart()
  -- In a replicated service, a replica may restart as the primary without any sign of a failover.
  if scope == 'service' then return false end
  local no_replicas = { 'connected_slaves:0\r', 'repl_backlog_active:0\r', 'master_replid2:' .. NO_HISTORY }
  for _, word in ipairs(no_replicas) do
    if not string.find(info, word, 1, true) then return false end
  end
  return true
end

local needs_replicas, server_since, server_state = ARGV[3] ~= '-', nil, nil
-- The latest start of a pause in other slots' records with an older replication id; nil if none.
local earlier_since = nil
local inherits = (scope == 'slot' or scope == 'home') and ARGV[6] == history
if inherits then
  server_since, server_state = ARGV[7], ARGV[8]
elseif scope == 'shard' and known ~= history and ARGV[2] ~= history then
  -- If the slot that stores this node's record has just arrived, the pause is recorded in another
  -- slot. Such keys cannot be declared in KEYS; if the server refuses them, they count as absent.
  for key in string.gmatch(ARGV[6], '%S+') do
    local other, other_since, _, other_state = read_era(key)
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
--#include lineage.lua
--#include inherit.lua
if known == history then
  follow_confirmed_server()
  lift_inherited_pause()
  local is_open = state == UNCONFIRMED or (state == PRISTINE and left() > 0)
  -- The slot takes the server's pause only if that began after the slot arrived, at `since`.
  if is_open and is_slot and server_state == PAUSED and since <= server_since then
    since, state = server_since, PAUSED
  elseif state == UNCONFIRMED then
    -- The pause begins only when enough replicas follow this server: until then the previous
    -- primary may still get leases acknowledged.
    if not needs_replicas or ARGV[3] == history then since, state = now_us, PAUSED end
  elseif is_open and needs_replicas then
    state, lineage.cause = UNCONFIRMED, 'replicas'
  elseif is_open and ARGV[2] ~= '' and ARGV[2] ~= history and not is_ancestor(seen) then
    since, state, lineage.cause = now_us, PAUSED, 'restart'
  end
elseif is_slot and not known then
  -- The slot was long unused.
  inherit(server_since, server_state)
elseif is_slot and (known == before or is_ancestor(known)) then
  -- The slot's record is from before a failover of this server. The server's pause covers a wait
  -- for replicas that the slot had only inherited.
  if state == UNCONFIRMED and own_pause() then since, state = own_pause() end
  inherit(later_pause(since, state))
elseif is_slot and state ~= UNCONFIRMED and (state == PRISTINE or now_us - since > 2000 * longest) then
  -- Either the slot came with all its locks from a server whose pause was over (twice the pause is
  -- required, since that server has another clock), or this server has restarted with old data. To
  -- cover the restart, the slot takes the server's pause, or else one that began at its start.
  state = nil
  inherit(server_state == PRISTINE and started() or server_since,
    server_state == UNCONFIRMED and UNCONFIRMED or PAUSED)
elseif needs_replicas then
  since, state = now_us, UNCONFIRMED
else
  -- There is no pause unless grants may be lost: a record or the client knows an earlier
  -- replication id, or the server has replaced a primary whose last writes it may have missed.
  -- A slot gets here without `is_slot` if the id has changed since its node's state was read.
  local is_outdated = scope == 'slot' or scope == 'home'
  local may_forget = is_outdated or earlier_since or known or ARGV[2] ~= '' or string.find(before, '[^0]')
  local start = began_with_restart() and started() or now_us
  -- Pause from now if the slot came from a server in its pause, or data was lost without a restart.
  if is_slot or ARGV[2] == history or state == UNCONFIRMED then start = now_us end
  -- Never start earlier than a pause that was recorded under an older replication id.
  if state == PAUSED and since > start then start = since end
  if earlier_since and earlier_since > start then start = earlier_since end
  since, state = start, may_forget and PAUSED or PRISTINE
end

-- Always write, which renews the record's expiry. Every client calls this at least once a day.
local lineage_record = ''
if inherits and scope == 'slot' then
  write_era(history, since, longest, state, math.max(SLOT_KEPT_MS, 2 * longest))
elseif KEYS[1] then
  write_era(history, since, longest, state, KEPT_MS)
  if lengthens then lineage.longest, lineage.setter = ARGV[1], ARGV[4] end
  lineage_record = write_lineage(lineage)
end
local pause = state == PRISTINE and 0 or state == UNCONFIRMED and longest or left()
return { history, pause, longest, since, state, lineage_record }
