--#file amend.lua unchanged
--#file check_era.lua
-- check_era.lua: returns the server's replication id (`history`) and the rest of its failover
-- pause. Starts a pause if the id is new: after a failover or a restart, or with another server's
-- data. It gathers the facts (facts.lua), decides without I/O (decide.lua), and then writes.
--
-- KEYS[1] era      the era record (see era.lua); absent: the server has no slot to keep one in
-- ARGV[1] longest  ms: no lease is longer
-- ARGV[2] known    the replication id that the client saw last, if any, followed by ' restarted' if
--                  the client has seen another server process since
-- ARGV[3] replicas '-': replicas need not confirm; otherwise the replication id that enough of them
--                  have confirmed, or '' if there is none yet
-- ARGV[4] client   the client's name, stored if the client lengthens the pause
-- ARGV[5] scope    what KEYS[1] describes:
--                  'server'   a server that no replica replaces. A single server's client adds the
--                             arguments of short_pause.lua
--                  'service'  a primary that may have replaced another. ARGV[6] and ARGV[7] may
--                             be a replication id, and the ms for which no primary before that
--                             id's can have granted a lock
--                  'shard'    a cluster node, in its home slot. ARGV[6] lists the era keys of
--                             possible former home slots, separated by spaces
--                  'slot'     one slot of a cluster node. ARGV[6] to ARGV[10] are the node's
--                             history, since, state, ancestors and lifted (see records.lua)
--                  'home'     as 'slot', and the slot is the node's new home slot
-- The last argument may be 'replicas=<n>,<ms>': the client's `acknowledged_by`, and for how long
-- all replicas have been connected.
-- returns {history, rest of the pause in ms, longest lease in ms, since, state, lineage record};
--         history is empty if scripts get no replication id from INFO. For a short pause, the rest
--         of the whole pause follows

-- The expiry of a slot's era record. A slot that was unused for an hour has no lease, and its old
-- record could start a needless pause on the server that the slot moves to.
local SLOT_KEPT_MS = 3600000

--#include role.lua
--#include clock.lua
--#include records.lua
--#include facts.lua
--#include lineage.lua
--#include decide.lua
--#include marks.lua
--#include short_pause.lua

local info, refusal = read_replication()
if refusal then return refusal end
local now_us, failure = read_clock()
if failure then return failure end
local key = KEYS[1]
local facts = gather_facts(key, ARGV, info, now_us)
local longest = facts.longest
if not facts.history then
  -- Without a replication id no failover is detected: report only a pause that others recorded.
  local record = facts.record
  local is_paused = record and record.state == PAUSED and record.since <= now_us
  return { '', is_paused and pause_left(record, longest, now_us) or 0, longest, '0', PRISTINE, '' }
end
-- The caller knows of no reason to pause, and nothing is written: a record could mislead clients
-- that come from another server.
if ARGV[7] == 'recorded' and not facts.record then return { facts.history, 0, longest, '0', PRISTINE, '' } end

local lineage, is_same_primary = next_lineage(facts)
local decided = decide(facts, lineage, is_same_primary)
local pause, marks, is_early = move_early_pause(facts, decided, mark_start(facts, decided, is_same_primary))
record_marks(lineage, marks, facts.replicas)
local left = pause_left(pause, longest, now_us)
pause.short_end = short_pause_end(facts, pause, is_same_primary, ARGV)

-- Always write, which renews the records' expiry. Every client calls this at least once a day.
local lineage_record = ''
if facts.is_plain_slot then
  write_era(key, facts.history, pause, longest, math.max(SLOT_KEPT_MS, 2 * longest))
elseif key then
  write_era(key, facts.history, pause, longest, KEPT_MS)
  lineage.cause = pause.cause or lineage.cause
  lineage_record = write_lineage(key, lineage)
end
if pause.replaces and left > 0 then
  write_inherited(key, facts.history, pause, pause.state == UNCONFIRMED and SLOT_KEPT_MS or left)
end
if is_early then return { facts.history, longest, longest, pause.since, UNCONFIRMED, lineage_record } end
if pause.short_end then
  local short_left = math.max(0, math.ceil((pause.short_end - now_us) / 1000))
  return { facts.history, short_left, longest, pause.since, pause.state, lineage_record, left }
end
return { facts.history, left, longest, pause.since, pause.state, lineage_record }
--#file decide.lua
-- decide.lua: the failover decision, without I/O. The numbers are the rows of the table in
-- docs/internals/protocol.md. The result is a pause, with a `cause` if lineage.lua cannot know it.

--#include inherit.lua
--#include lineage.lua

-- `since`, or the start of `pause` if that is later: a pause under an older replication id goes on.
local function not_before(pause, since)
  return pause and pause.state == PAUSED and pause.since > since and pause.since or since
end

-- The record names the server's replication id, and has the pause `recorded`.
local function decide_in_same_history(facts, lineage, recorded)
  local node, caller, now = facts.node, facts.caller, facts.now
  -- If the pause begins in the future, the clock was set back: it begins anew.
  local pause = recorded.since > now and { since = now, state = recorded.state } or follow_node(recorded, facts)
  -- Whether a pause may still be needed for what happened at `since`.
  local is_open = pause.state == UNCONFIRMED
    or (pause.state == PRISTINE and leases_left(pause.since, facts.longest, now) > 0)

  if not is_open then return pause end -- 1
  -- The slot takes the node's pause only if that began after the slot arrived.
  if node and node.state == PAUSED and pause.since <= node.since then -- 2
    return { since = node.since, state = PAUSED }
  end
  if pause.state == UNCONFIRMED then
    -- Until enough replicas follow this server, the previous primary may get leases acknowledged.
    if facts.needs_replicas and not facts.is_followed then return pause end -- 3
    -- The lineage has kept the previous primary's pause, if the era record named that primary.
    local since = lineage.former_run and facts.sole_since or now
    local former = { since = lineage.former_since, state = lineage.former_state }
    return { since = since < now and not_before(former, since) or now, state = PAUSED } -- 4
  end
  if facts.needs_replicas then -- 5
    return { since = pause.since, state = UNCONFIRMED, cause = 'replicas' }
  end
  if caller.knew_other and not is_ancestor(lineage, caller.history) then -- 6
    return { since = now, state = PAUSED, cause = 'restart' }
  end
  return pause -- 1
end

-- The latest time at which a server can have granted a lock that this one has forgotten.
local function last_lost_grant(facts)
  local record = facts.record
  local since = facts.now
  if facts.is_restart then since = facts.started end -- 13
  if facts.sole_since and record and record.history == facts.previous then since = facts.sole_since end -- 14
  -- A slot came from a server in its pause, or data was lost without a restart.
  if facts.node or facts.caller.knew_this or (record and record.state == UNCONFIRMED) then since = facts.now end
  since = not_before(record, since)
  if facts.earlier_since and facts.earlier_since > since then since = facts.earlier_since end
  return since
end

local function decide(facts, lineage, is_same_primary)
  local record = facts.record
  if record and record.history == facts.history then return decide_in_same_history(facts, lineage, record) end
  if is_same_primary then -- 7
    return decide_in_same_history(facts, lineage, carried_over(record, facts.longest, facts.now))
  end
  if facts.node then -- 8 to 10
    local is_own = record and (record.history == facts.previous or is_ancestor(lineage, record.history))
    local inherited = pause_from_node(facts, is_own)
    if inherited then return inherited end
  end
  if facts.needs_replicas then return { since = facts.now, state = UNCONFIRMED } end -- 11

  -- Grants may be lost if a record or the client knows an earlier replication id, or the server has
  -- replaced a primary. A slot has no `node` if the id has changed since its node was read.
  local is_slot = facts.scope == 'slot' or facts.scope == 'home'
  local may_forget = is_slot or facts.earlier_since or record or not facts.caller.is_new or facts.has_predecessor
  return { since = last_lost_grant(facts), state = may_forget and PAUSED or PRISTINE } -- 12 and 15
end
--#file era.lua unchanged
--#file facts.lua unchanged
--#file gate.lua unchanged
--#file inherit.lua unchanged
--#file lineage.lua unchanged
--#file marks.lua
-- marks.lua: keeps a client with a lower `acknowledged_by` from ending another client's pause too
-- soon. No I/O. The numbers are the rows of the table in docs/internals/protocol.md.
--
-- The mark "!<since>=<replicas>;" names the `acknowledged_by` of the client that chose the start of
-- a pause. The pause is early for a caller that needs more replicas, because those may have gone on
-- acknowledging leases at the previous primary.

--#include records.lua
--#include inherit.lua

local MAX_MARKS = 8

-- A pause without a mark is early for nobody, so that an operator's `pause --end` holds.
local function mark_of(marks, since, default)
  return tonumber(string.match(marks, '!' .. since .. '=(%d+);') or default or math.huge)
end

local function with_mark(marks, since, replicas)
  local all = { '!' .. since .. '=' .. digits(replicas) .. ';' }
  for mark, start in string.gmatch(marks, '(!(%d+)=%d+;)') do
    if start ~= since and #all < MAX_MARKS then all[#all + 1] = mark end
  end
  return table.concat(all)
end

-- The marks, with the caller's if it has just chosen the start of the server's `pause`.
local function mark_start(facts, pause, is_same_primary)
  local record, marks = facts.record, facts.marks
  if facts.node or pause.state == UNCONFIRMED then return marks end
  local had_begun = record and record.state ~= UNCONFIRMED and (record.history == facts.history or is_same_primary)
  if not had_begun then return with_mark(marks, pause.since, facts.replicas) end
  if pause.since == record.since then return marks end
  return with_mark(marks, pause.since, math.min(facts.replicas, mark_of(marks, record.since)))
end

-- Returns the pause and the marks to store, and whether the caller must still wait for replicas.
-- That wait is not stored, or one missing replica would stop the clients that need none.
local function move_early_pause(facts, pause, marks)
  if pause.state == UNCONFIRMED or mark_of(marks, pause.since) >= facts.replicas then return pause, marks end
  if facts.is_plain_slot then -- 16
    local node = facts.node
    if node.state == UNCONFIRMED then return pause, marks, true end
    if node.since > pause.since then pause = inherit(node, pause.replaces or facts.own_pause or pause, node) end
    return pause, marks
  end
  if not facts.is_followed then return pause, marks, true end -- 17
  if facts.linked_since > pause.since then pause = { since = facts.linked_since, state = PAUSED } end -- 18
  return pause, with_mark(marks, pause.since, facts.replicas)
end

-- Puts `marks` into `lineage`. A proof would bring back the previous primary's pause, so there
-- must be none if that pause is early.
local function record_marks(lineage, marks, replicas)
  if lineage.former_run and mark_of(marks, lineage.former_since) < replicas then lineage.former_run = nil end
  if marks ~= '' then lineage.ancestors = (lineage.ancestors and lineage.ancestors .. ',' or '') .. marks end
end
--#file no_gate.lua unchanged
--#file preview.lua unchanged
--#file prove.lua unchanged
--#file records.lua
-- records.lua: reads and writes an era record (see era.lua), and the two records beside it. A pause
-- is a table { since, state }, with the field `short_end` if it ends early (see short_pause.lua).
--
-- A lineage record is "<history> <run> <ancestors> <cause> <former run> <former since> <former
-- state> <lifted> <longest> <setter>", with "-" for an empty field:
--   history, run  the server's replication id and run_id
--   ancestors     its earlier replication ids, newest first, separated by commas. Byte counts
--                 follow as further items, "#<last 16 digits of an id>=<bytes>;": how much
--                 the primary with that id had read as a replica. Older clients copy this list and
--                 may cut it short, so each count names its id and ends with ';'. The last item
--                 holds the marks of marks.lua
--   cause         why its last failover pause began
--   former ...    while a proof may still end the pause: the run_id of the previous primary, and
--                 the start and state of that primary's pause
--   lifted        the start of the pause that a proof has ended
--   setter        the client that raised the length of the pause to <longest> ms
--
-- The record `inherited` keeps a slot's own pause while the slot has its node's (see inherit.lua):
-- "<history> <since of the inherited pause> <own since> <own state>".
--
-- These two keys are not in KEYS, so that an ACL that allows only the era key loses only the proof.

-- 400 days, so that even a yearly job finds the records, and begins no pause.
local KEPT_MS = 34560000000
-- The pause waits for replicas, has begun, or is not needed because no grant is known to be lost.
local UNCONFIRMED, PAUSED, PRISTINE = '0', '1', '2'
local LINEAGE_FIELDS = { 'history', 'run', 'ancestors', 'cause', 'former_run', 'former_since',
  'former_state', 'lifted', 'longest' }

local function get(key)
  local text = key and redis.pcall('GET', key)
  return type(text) == 'string' and text or ''
end

-- Lua drops digits when it formats a time in microseconds by itself.
local function digits(number) return string.format('%.0f', number) end

-- The key `name` in the slot of the era key `key`.
local function beside(key, name) return key and string.sub(key, 1, -4) .. name end

-- Returns { history, over, since, longest, state }, which is a pause too, or nil without a record.
local function read_era(key)
  local history, over, since, longest, state = string.match(get(key), '^(%x+) (%d+) (%d+) (%d+) ([012])$')
  return history and { history = history, over = tonumber(over), since = since, longest = tonumber(longest), state = state }
end

local function write_era(key, history, pause, longest, kept)
  local over = pause.since
  if pause.state == UNCONFIRMED then
    over = string.rep('9', 16)
  elseif pause.state == PAUSED then
    over = pause.short_end or digits(pause.since + (longest + 1) * 1000)
  end
  local record = table.concat({ history, over, pause.since, digits(longest), pause.state }, ' ')
  -- A server at maxmemory accepts SET only from a script that has already written.
  redis.call('PEXPIRE', key, digits(kept))
  redis.call('SET', key, record, 'PX', digits(kept))
end

local function read_lineage(key)
  local pattern = '^' .. string.rep('(%S+) ', #LINEAGE_FIELDS) .. '(.*)$'
  local words, lineage = { string.match(get(beside(key, 'lineage')), pattern) }, {}
  for at, name in ipairs(LINEAGE_FIELDS) do lineage[name] = words[at] ~= '-' and words[at] or nil end
  lineage.setter = words[#LINEAGE_FIELDS + 1]
  return lineage
end

-- Returns the text of the record.
local function write_lineage(key, lineage)
  local text = ''
  for _, name in ipairs(LINEAGE_FIELDS) do text = text .. (lineage[name] or '-') .. ' ' end
  text = text .. (lineage.setter or '')
  redis.pcall('SET', beside(key, 'lineage'), text, 'PX', digits(KEPT_MS))
  return text
end

-- The slot's own pause, if the one in its era `record` is inherited. An older client may keep no
-- such record, and then the inherited pause stays.
local function read_inherited(key, record)
  local pattern = '^' .. record.history .. ' ' .. record.since .. ' (%d+) ([012])$'
  local since, state = string.match(get(beside(key, 'inherited')), pattern)
  return since and { since = since, state = state }
end

local function write_inherited(key, history, pause, kept)
  local record = table.concat({ history, pause.since, pause.replaces.since, pause.replaces.state }, ' ')
  redis.pcall('SET', beside(key, 'inherited'), record, 'PX', digits(kept))
end

-- The ms until the longest lease, counted from `since`, has ended.
local function leases_left(since, longest, now)
  return math.max(0, math.floor((since - now) / 1000) + longest + 1)
end

-- The ms for which `pause` still keeps free locks from being granted.
local function pause_left(pause, longest, now)
  if pause.state == PRISTINE then return 0 end
  return pause.state == UNCONFIRMED and longest or leases_left(pause.since, longest, now)
end

-- The pause after a change of replication id that lost no write. An unfinished pause goes on.
-- PRISTINE is kept only while a returning client may still turn it into a pause, because it also
-- makes a slot from another server pause.
local function carried_over(pause, longest, now)
  local since = pause.since > now and now or pause.since
  return { since = since, state = now - since > 1000 * (longest + 1) and PAUSED or pause.state }
end
--#file restore.lua unchanged
--#file short_pause.lua
-- short_pause.lua: ends the pause of a single server early, if the server has restarted with its
-- data and no client finds a write missing. In doubt, the pause is whole.
--
-- Only <over> of the era record changes. <since> and <longest> stay those of the whole pause, so a
-- caller that does not ask for the short pause writes the whole one again, as older clients do.
--
-- ARGV[6] 'short'; 'untold' if the caller's connection outlasted the server's start; or 'whole'
-- ARGV[7] 'recorded' if a missing era record is to begin no pause (see check_era.lua)
-- From ARGV[8], seven arguments describe each write of the caller, the greatest fence first:
--   the grant record, the fence, and '1' if that record cannot have expired yet;
--   the keys lock and shares, the owner token, and the ms that an extended lease has left, or 0

--#include facts.lua

local SHORT_PAUSE_US, OLD_SERVER_US = '$SHORT_PAUSE_US', 60000000

-- The ms until the lease of `token` ends, or 0 if it does not hold the lock.
local function lease_left(lock, shares, token, now)
  local holder = get(lock)
  if holder == token then return redis.call('PTTL', lock) end
  local ends = string.find(holder, '^~group:') and redis.pcall('ZSCORE', shares, token)
  return type(ends) == 'string' and ends - now / 1000 or 0
end

local function has_lost_write(args, now)
  if not args[8] then return false end
  local uptime = string.match(info_section('server'), 'uptime_in_seconds:(%d+)') or now
  local before_start, newest_kept = now - (uptime + 1) * 1000000, 0
  for at = 8, #args, 7 do
    local fence, recorded = tonumber(args[at + 1]), tonumber(string.match(get(args[at]), '^%d+') or '')
    local is_lower = recorded and recorded < fence or not recorded and args[at + 2] == '1'
    -- A file has all writes up to some point, so a grant that it has kept vouches for earlier ones.
    -- Their records may be gone because another client has released the lock by its token.
    if is_lower and fence > newest_kept then return true end
    if recorded and (recorded == fence or recorded < before_start) then newest_kept = math.max(newest_kept, recorded) end
    local needed = tonumber(args[at + 6])
    if needed > 0 and lease_left(args[at + 3], args[at + 4], args[at + 5], now) < needed then return true end
  end
  return false
end

-- Whether the server's process has loaded data from its own disk, and has never been a replica.
local function has_reloaded(facts)
  if facts.has_predecessor or (facts.bytes_read or '0') ~= '0' then return false end
  if string.find(info_section('server'), '_mode:cluster', 1, true) then return false end
  local persistence = info_section('persistence')
  -- An emptied server has an append-only file too, but its size counts only after a rewrite.
  local has_read_aof = string.find(persistence, 'aof_base_size:[1-9]')
    and string.find(persistence, 'aof_last_rewrite_time_sec:-1', 1, true)
  return has_read_aof or string.find(persistence, 'rdb_last_load_keys_%a+:[1-9]')
end

-- A short pause ends before the longest lease does, which is how the record shows that it is short.
local function latest_end(since, longest) return since + longest * 1000 - 1 end

-- Returns <over> of a short pause, or nil for the whole one.
local function short_pause_end(facts, pause, is_same_primary, args)
  local record, now = facts.record, tonumber(facts.now)
  local is_wanted = args[6] == 'short' or args[6] == 'untold'
  if not is_wanted or pause.state ~= PAUSED or has_lost_write(args, now) then return end
  local over = now + SHORT_PAUSE_US
  if record and (record.history == facts.history or is_same_primary) then
    local latest = latest_end(record.since, record.longest)
    if record.state ~= PAUSED or record.since ~= pause.since or record.over > latest then return end
    -- The pause begins again only if the short leases of earlier callers have cut it.
    if record.over < latest then over = record.over end
  else
    if args[6] == 'untold' or facts.caller.knew_this or not has_reloaded(facts) then return end
    if now - facts.started > OLD_SERVER_US then over = now end
    if record and record.over > over then return end
  end
  return digits(math.min(over, latest_end(pause.since, facts.longest)))
end
--#file stale_entries.lua unchanged
--#file flight/acquire.lua unchanged
--#file flight/invalidate.lua unchanged
--#file flight/newest.lua unchanged
--#file flight/store.lua unchanged
--#file acquire.lua unchanged
--#file acquire_batch.lua unchanged
--#file adopt.lua unchanged
--#file extend.lua unchanged
--#file hand_to.lua unchanged
--#file holders.lua unchanged
--#file inspect.lua unchanged
--#file lock_only.lua unchanged
--#file release.lua unchanged
--#file release_batch.lua unchanged
--#file renew.lua unchanged
--#file renew_batch.lua unchanged
--#file skip_pause.lua
-- skip_pause.lua: takes a free lock during the failover pause, for after_failover=grant_at_once.
-- It hands the lock to no waiter, because those may want the pause. It records the grant, so that a
-- forgotten holder cannot restore its lock afterwards as if it had been alone.
--
-- KEYS[1] lock, KEYS[2] grant (see keys.lua)
-- ARGV[1] to ARGV[4] as in acquire.lua
-- returns what lock_only.lua returns for `acquire`

local function take(ARGV)
  --#script lock_only.lua
end
local now_us = take({ 'acquire', ARGV[1], ARGV[2], '' })
if not tonumber(now_us) then return now_us end
--#include fence.lua
return next_fence(KEYS[2], now_us, now_us .. ARGV[3], ARGV[4])
--#file take_over.lua unchanged
--#file once_begin.lua unchanged
--#file once_end.lua
-- once_end.lua: record the end time and exit code of a run, if it is still the last run. A run that
-- never started does not count as an attempt. If a failover or a restart has lost the start, the
-- holder of the lock writes the whole record, so that the run is not repeated.
--
-- KEYS[1] lock, KEYS[2] last (see once_begin.lua)
-- ARGV[1] token   owner token under which the run began
-- ARGV[2] code    exit code; 0: success; empty: the run never started
-- ARGV[3] due, ARGV[4] started, ARGV[5] tries, ARGV[6] kept, ARGV[7] owner
--                 as once_begin.lua has recorded them; optional, and only with an exit code
-- returns 1 recorded, 0 another run has begun since

if redis.replicate_commands then redis.replicate_commands() end
local record = redis.call('GET', KEYS[2])
local due, started, finished, tries, last_code, length, start =
  string.match(record or '', '^(%d+) (%d+) (%d+) (%d+) (%d+) (%d+) ()')

local function now_ms()
  local time = redis.call('TIME')
  return string.format('%.0f', time[1] * 1000 + math.floor(time[2] / 1000))
end

local function restore()
  local has_succeeded = finished ~= '0' and last_code == '0'
  local is_earlier_attempt = due == ARGV[3] and tries + 0 < ARGV[5] + 0 and not has_succeeded
  if due and not is_earlier_attempt and due + 0 >= ARGV[3] + 0 then return 0 end
  if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
  local whole = table.concat({ ARGV[3], ARGV[4], now_ms(), ARGV[5], ARGV[2] }, ' ') .. ARGV[7]
  -- A server at maxmemory accepts SET only from a script that has already written.
  redis.call('PEXPIRE', KEYS[2], ARGV[6])
  redis.call('SET', KEYS[2], whole, 'PX', ARGV[6])
  return 1
end

if not due or string.sub(record, start, start + length - 1) ~= ARGV[1] then return ARGV[3] and restore() or 0 end
-- If the end is already recorded, this is a retry after a lost reply.
if finished ~= '0' then return 1 end
local code, rest = ARGV[2], string.sub(record, start)
if code == '' then
  -- Undo the attempt. Remove the token too, so that a repeated request cannot undo another one.
  tries, code, length, rest = string.format('%.0f', tries - 1), '0', '0', string.sub(rest, length + 1)
else
  finished = now_ms()
end
local head = table.concat({ due, started, finished, tries, code, length }, ' ')
-- For maxmemory, as above.
local left = redis.call('PTTL', KEYS[2])
if left > 0 then redis.call('PEXPIRE', KEYS[2], string.format('%.0f', left)) end
redis.call('SET', KEYS[2], head .. ' ' .. rest, 'KEEPTTL')
return 1
--#file share/acquire.lua unchanged
--#file share/admit.lua unchanged
--#file share/adopt.lua unchanged
--#file share/group.lua unchanged
--#file share/list_holders.lua unchanged
--#file share/release.lua unchanged
--#file share/renew.lua unchanged
--#file share/restore.lua unchanged
--#file share/share_only.lua unchanged
--#file calls.lua unchanged
--#file channel_of.lua unchanged
--#file clock.lua unchanged
--#file enqueue.lua unchanged
--#file fence.lua unchanged
--#file hint_all.lua unchanged
--#file keep_waiting.lua unchanged
--#file keys.lua unchanged
--#file last_grant.lua unchanged
--#file listener.lua unchanged
--#file live_waiter.lua unchanged
--#file overdue.lua unchanged
--#file place.lua unchanged
--#file publish.lua unchanged
--#file raise_fence.lua unchanged
--#file requeue.lua unchanged
--#file role.lua unchanged
--#file stale_cut.lua unchanged
--#file touch.lua unchanged
--#file watchers.lua unchanged
