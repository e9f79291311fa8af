--#file amend.lua
-- amend.lua: ends a failover pause or sets its length, at an operator's request.
--
-- KEYS[1] era      an era record (see era_record.lua)
-- ARGV[1] history  the replication id that the operator has seen
-- ARGV[2] scope    'server': the record describes the server; 'slot': one slot of a cluster node
-- ARGV[3] longest  the new length in ms, or '' to end the pause
-- ARGV[4] client   the operator's name, stored with a new length
-- returns 1 done, 0 the replication id has changed, or a pause prevents a new length

-- The start of an ended pause, in 2001. A client may reopen a pause in state 2, or one whose end
-- alone was moved. No longer lease revives a pause that began this long ago, and no slot move does.
local LONG_AGO = '1000000000000000'

--#include role.lua
--#include clock.lua
--#include records.lua

local info, refusal = read_replication()
if refusal then return refusal end
local now_us, failure = read_clock()
if failure then return failure end
if not string.find(info, 'master_replid:' .. ARGV[1], 1, true) then return 0 end
local is_server = ARGV[2] == 'server'
local record = read_era(KEYS[1])
-- A slot without a record inherits from its server.
if not record then return is_server and 0 or 1 end
local lineage = is_server and read_lineage(KEYS[1]) or {}
local history, since, longest, state = record.history, record.since, record.longest, record.state

if ARGV[3] == '' then
  -- A late proof would bring back the previous primary's pause.
  lineage.former_run = nil
  if since ~= LONG_AGO then lineage.lifted = since end
  history, since, state = ARGV[1], LONG_AGO, BEGUN
else
  local new, is_recent = tonumber(ARGV[3]), now_us - since < 1000 * (longest + 1)
  if history ~= ARGV[1] or state == UNCONFIRMED or (state == BEGUN and is_recent) then return 0 end
  if new > longest and not is_recent then
    -- The pause must stay over with the new length, also for a slot that moves (see inherit.lua).
    since = digits(math.min(tonumber(since), now_us - 2000 * (new + 1000)))
    -- Its mark moves with it (see marks.lua).
    lineage.ancestors = lineage.ancestors and string.gsub(lineage.ancestors, '!' .. record.since, '!' .. since)
  end
  longest, lineage.longest, lineage.setter = new, ARGV[3], ARGV[4]
end
local record_ttl = math.max(redis.call('PTTL', KEYS[1]), 2 * longest)
write_era(KEYS[1], history, { since = since, state = state }, longest, record_ttl)
if lineage.history == history then write_lineage(KEYS[1], lineage) end
return 1
--#file call.lua
-- call.lua: names the arguments of check_era.lua. No other part reads them by position, and only
-- call.rs writes them.
--
-- ARGV[1] longest   ms: no lease is longer
-- ARGV[2] known     the replication id that the client saw last, if any, followed by ' restarted'
--                   if the client has seen another server process since
-- ARGV[3] followed  '-': replicas need not confirm; otherwise the replication id that enough of
--                   them have confirmed, or '' if there is none yet
-- ARGV[4] name      the client's name, stored if the client lengthens the pause
-- ARGV[5] scope     what the era record describes, which decides what follows:
--
-- 'server'   a server that no replica replaces. Only a single server's client adds more:
--   ARGV[6]   'single'
--   ARGV[7]   the ms since its connection to the server's former process closed, or ''
--   ARGV[8]   'recorded' if a missing era record is to begin no pause
-- 'service'  a primary that may have replaced another. The client may add:
--   ARGV[6]   a replication id
--   ARGV[7]   the ms for which no primary before that id's can have granted a lock
-- 'shard'    a cluster node, in its home slot
--   ARGV[6]   the era keys of possible former home slots, separated by spaces
-- 'slot'     one slot of a cluster node
--   ARGV[6]   to ARGV[10]: the node's history, since, state, ancestors and lifted (see records.lua)
-- 'home'     as 'slot', and the slot is the node's new home slot
--
-- The last argument may be one of these:
--   'replicas=<n>,<ms>'  the client's `acknowledged_by`, and for how long all replicas have been
--                        connected
--   'young=<ms>'         the rest of the client's wait at a young server (see young.lua)

local function read_single_server(given, args)
  given.is_single = args[6] == 'single'
  given.former_closed_ms = given.is_single and tonumber(args[7])
  given.only_if_recorded = args[8] == 'recorded'
end

local function read_node(given, args)
  given.node_history = args[6]
  given.node = {
    is_passed = true,
    since = args[7],
    state = args[8],
    ancestors = args[9] ~= '' and args[9] or nil,
    lifted = args[10],
  }
end

local function read_call(args)
  local given = { longest = args[1], known = args[2], followed = args[3], name = args[4], scope = args[5] }
  local replicas, linked_ms = string.match(args[#args], '^replicas=(%d+),(%d+)$')
  given.young_ms = tonumber(string.match(args[#args], '^young=(%d+)$') or '')
  given.replicas = tonumber(replicas or 0)
  given.linked_ms = tonumber(linked_ms or 0)
  if given.scope == 'server' then
    read_single_server(given, args)
  elseif given.scope == 'service' then
    given.dated_history = args[6]
    given.sole_for_ms = args[7]
  elseif given.scope == 'shard' then
    given.former_homes = args[6]
  else
    read_node(given, args)
  end
  return given
end
--#file check_era.lua
-- check_era.lua: returns the server's replication id (`history`) and the rest of its failover
-- pause. Starts a pause if the id is new: after a failover or a restart, or with another server's
-- data. It gathers the facts (facts.lua), decides without I/O (decide.lua), and then writes.
--
-- KEYS[1] era  the era record (see era_record.lua); absent: the server has no slot to keep one in
-- ARGV         see call.lua
-- returns {history, rest of the pause in ms, longest lease in ms, since, state, lineage record};
--         history is empty if scripts get no replication id from INFO

-- The expiry of a slot's era record. A slot that was unused for an hour has no lease, and its old
-- record could start a needless pause on the server that the slot moves to.
local SLOT_KEPT_MS = 3600000

--#include role.lua
--#include clock.lua
--#include records.lua
--#include call.lua
--#include facts.lua
--#include lineage.lua
--#include decide.lua
--#include marks.lua
--#include young.lua

local info, refusal = read_replication()
if refusal then return refusal end
local now_us, failure = read_clock()
if failure then return failure end
local key = KEYS[1]
local given = read_call(ARGV)
local facts = gather_facts(key, given, info, now_us)
local longest = facts.longest
if not facts.history then
  -- Without a replication id no failover is detected: report only a pause that others recorded.
  local record = facts.record
  local is_paused = record and record.state == BEGUN and record.since <= now_us
  return { '', is_paused and pause_left(record, longest, now_us) or 0, longest, '0', PRISTINE, '' }
end
-- The caller knows of no reason to pause, and nothing is written: a record could mislead clients
-- that come from another server.
if given.only_if_recorded and not facts.record then -- 19
  return { facts.history, 0, longest, '0', PRISTINE, '' }
end

local lineage, is_same_primary = next_lineage(facts)
local decided = with_young_wait(decide(facts, lineage, is_same_primary), facts)
local pause, marks, is_early = move_early_pause(facts, decided, mark_start(facts, decided, is_same_primary))
record_marks(lineage, marks, facts.replicas)
-- Row 22. ADDRESS_MOVE_MS counts from the pause's first start, even if row 18 moves `since`.
local record = facts.record
local is_recorded = record and record.history == facts.history and record.state == BEGUN
if facts.has_predecessor and is_recorded and awaits_address(record.over, record.since, record.longest) then
  local added_ms = math.ceil((record.over - pause.since) / US_PER_MS) - record.longest - 1
  pause.added_ms = math.max(0, math.min(added_ms, ADDRESS_MOVE_MS))
elseif given.is_single and facts.has_predecessor then
  pause.added_ms = ADDRESS_MOVE_MS
end
-- A replica inherits this record, and a client of 2.11 may come first after its promotion.
local may_be_replaced = given.is_single and string.find(info, 'repl_backlog_active:1', 1, true)
-- Once 2.11 has rewritten a padded length, only the lineage tells it from a longer lease.
local is_in_lineage = tonumber(lineage.longest) == longest
pause.is_padded = (pause.added_ms or may_be_replaced) and is_in_lineage
local left = pause_left(pause, longest, now_us)

-- Always write, which renews the records' expiry. Every client calls this at least once a day.
local lineage_record = ''
if facts.is_lock_slot then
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
return { facts.history, left, longest, pause.since, pause.state, lineage_record }
--#file decide.lua
-- decide.lua: the failover decision, without I/O. The first row that fits decides. Each is named
-- here, and has its number in the table "The decision" of docs/internals/protocol.md.
--
-- The result is a pause { since, state } (see records.lua), with a `cause` if lineage.lua cannot
-- know it. The head of facts.lua describes `facts`.

--#include inherit.lua
--#include lineage.lua

-- `since`, or the start of `pause` if that is later: a pause under an older replication id goes on.
local function not_before(pause, since)
  local has_begun = pause and pause.state == BEGUN
  if has_begun and pause.since > since then return pause.since end
  return since
end

-- The pause `recorded`, after what has happened to the server's clock or to a slot's node.
local function current_pause(recorded, facts)
  local has_clock_gone_back = recorded.since > facts.now
  if has_clock_gone_back then return { since = facts.now, state = recorded.state } end
  return follow_node(recorded, facts)
end

-- Whether a later fact may still show that a pause is needed for what happened at `pause.since`.
local function is_provisional(pause, facts)
  if pause.state == UNCONFIRMED then return true end
  if is_young_wait(pause) then return is_recent_wait(pause, facts.longest, facts.now) end
  return pause.state == PRISTINE and leases_left(pause.since, facts.longest, facts.now) > 0
end

-- The start of an unconfirmed pause, once enough replicas follow this server.
local function confirmed_start(facts, lineage)
  -- The lineage has kept the previous primary's pause, if the era record named that primary.
  local knows_former_pause = lineage.former_run
  local is_dated = facts.sole_since and facts.sole_since < facts.now
  if not (knows_former_pause and is_dated) then return facts.now end
  local former = { since = lineage.former_since, state = lineage.former_state }
  return not_before(former, facts.sole_since)
end

-- The record names the server's replication id, and has the pause `recorded`.
local function decide_in_same_history(facts, lineage, recorded)
  local node, caller = facts.node, facts.caller
  local pause = current_pause(recorded, facts)

  -- Row 1, a final pause: it covers every lease that can be lost.
  if not is_provisional(pause, facts) then return pause end

  -- Row 2, the node's pause began after the slot arrived: the slot's grants may be lost too.
  local has_node_paused = node and node.state == BEGUN
  if has_node_paused and pause.since <= node.since then
    return { since = node.since, state = BEGUN }
  end

  if pause.state == UNCONFIRMED then
    -- Row 3, too few replicas follow: the previous primary may still get leases acknowledged.
    if facts.needs_replicas and not facts.is_followed then return pause end
    -- Row 4, enough follow: the previous primary has lost its majority.
    return { since = confirmed_start(facts, lineage), state = BEGUN }
  end

  -- In the rest, the wait at a young server counts as pristine.
  -- Row 5, pristine, but the caller has `acknowledged_by`: an unknown primary may still grant.
  if facts.needs_replicas then
    return { since = pause.since, state = UNCONFIRMED, cause = 'replicas' }
  end

  -- Row 6, pristine, but the caller knew an unrelated id: a new client reached an emptied server
  -- first.
  local knew_unrelated = caller.knew_other and not is_ancestor(lineage, caller.history)
  if knew_unrelated then return { since = facts.now, state = BEGUN, cause = 'restart' } end

  -- No fact speaks against the pristine pause yet.
  return pause
end

-- Whether a server whose record lacks its replication id may have lost grants.
local function may_have_forgotten(facts)
  -- A slot has no `node` if the id has changed since its node was read.
  local is_slot = facts.scope == 'slot' or facts.scope == 'home'
  if is_slot then return true end
  local is_earlier_id_recorded = facts.record or facts.earlier_since
  if is_earlier_id_recorded then return true end
  if not facts.caller.is_new then return true end
  return facts.has_predecessor
end

-- The latest time at which a server can have granted a lock that this one has forgotten.
local function last_lost_grant(facts)
  local record = facts.record
  -- Row 15, nothing dates that grant.
  local since = facts.now
  -- Row 13, a mere restart: nothing was granted since the former process has ended. That is before
  -- this one started, unless both ran side by side.
  if facts.is_restart then
    local has_overlapped = facts.former_closed and facts.former_closed > facts.started
    since = has_overlapped and facts.former_closed or facts.started
  end
  -- Row 14, a promotion that the caller can date.
  local follows_record = record and record.history == facts.previous
  if follows_record and facts.sole_since then since = facts.sole_since end

  -- Neither date holds in these three cases.
  local is_from_paused_server = facts.node
  local is_lost_without_restart = facts.caller.knew_this
  local was_unconfirmed = record and record.state == UNCONFIRMED
  if is_from_paused_server or is_lost_without_restart or was_unconfirmed then since = facts.now end

  -- An earlier pause may be unfinished, in this record or in that of another slot.
  since = not_before(record, since)
  if facts.earlier_since and facts.earlier_since > since then since = facts.earlier_since end
  return since
end

local function decide(facts, lineage, is_same_primary)
  local record = facts.record

  -- Rows 1 to 6, the replication id is unchanged.
  if record and record.history == facts.history then
    return decide_in_same_history(facts, lineage, record)
  end

  -- Row 7, the same primary has only got a new id: no write is lost, so its pause goes on.
  -- A pristine one stays pristine, or a slot that moves would take it for a pause that has begun.
  if is_same_primary then return decide_in_same_history(facts, lineage, record) end

  -- Rows 8 to 10, a slot takes its node's pause, unless it came from a server in its own.
  if facts.node then
    local was_here = record
      and (record.history == facts.previous or is_ancestor(lineage, record.history))
    local inherited = pause_from_node(facts, was_here)
    if inherited then return inherited end
  end

  -- Row 11, the caller has `acknowledged_by`: the pause waits for replicas, as in row 3.
  if facts.needs_replicas then return { since = facts.now, state = UNCONFIRMED } end

  -- Rows 13 to 15, grants may be lost. Otherwise row 12, a new server, which needs no pause.
  local state = may_have_forgotten(facts) and BEGUN or PRISTINE
  return { since = last_lost_grant(facts), state = state }
end
--#file era.lua
-- era.lua: whether this server may have forgotten grants. After a failover it grants no new lock
-- until every lease that it may have forgotten has ended; valid holders restore their locks
-- meanwhile (check_era.lua, restore.lua).
--
-- KEYS[5] era    the era record (see era_record.lua)
-- KEYS[6] shown  "<history> <since>" of the pause in which a valid holder has restored this lock,
--                which proves that no other client holds it

--#include era_record.lua
--#include role.lua

-- Returns the rest of the pause in ms, its name in `shown`, and the record's replication id. The
-- first is nil if that id is not the server's. The script compares the ids itself, because the
-- client may not know of the last failover yet.
local function server_pause(key, now_us)
  local info, failure = read_replication()
  if failure then return nil, nil, nil, failure end
  local era = redis.pcall('GET', key)
  local history, over, since, longest, state = parse_era(type(era) == 'string' and era or '')
  local is_current = (history and string.find(info, 'master_replid:' .. history, 1, true))
    -- Trust the record if this user may not run INFO, or the server has no id (Kvrocks).
    or not string.find(info, 'master_replid:', 1, true)
  if not is_current then return end
  if not history or now_us >= over then return 0, nil, history or '' end
  -- If the clock was set back to before `since`, the client has to run check_era.lua.
  if now_us < since then return end
  local left, pause = math.ceil((over - now_us) / 1000), history .. ' ' .. since
  -- In state 0 the pause has not begun, and a restore must not end it: until replicas follow this
  -- server, the previous primary may still grant a lock that its holder releases here.
  if state == '0' then left, pause = longest, nil end
  -- So may a primary whose clients have yet to notice that their address has moved.
  if state == '1' and awaits_address(over, since, longest) then pause = nil end
  return left, pause, history
end
--#file era_record.lua
-- era_record.lua: the format of the era record. No other part parses it.
--
-- "<history> <over> <since> <longest lease in ms> <state>". <history> is a replication id. The
-- pause lasts from <since> to <over>, in us of server time. State 0: too few replicas have
-- confirmed that id; 1: the pause has begun; 2: no client knew an earlier id, so there is no pause.
--
-- A length with a leading zero is padded: it is the longest lease and ADDRESS_MOVE_MS. Version 2.11
-- computes <over> anew from the length, and so would remove that time if only <over> had it.

-- After a promotion behind one address, a pause is this much longer. The former primary can count
-- for 5 s after a client's cache of the address, which lasts for 5 s, has expired.
local ADDRESS_MOVE_MS = '$ADDRESS_MOVE_MS'

-- The five fields, or nil if `text` is no era record. All but the longest lease are text.
local function parse_era(text)
  local history, over, since, length, state = string.match(text, '^(%x+) (%d+) (%d+) (%d+) ([012])$')
  if not history then return end
  local padding_ms = string.find(length, '^0%d') and ADDRESS_MOVE_MS or 0
  return history, over, since, length - padding_ms, state
end

-- Whether a pause that has begun outlasts its longest lease, because the former primary may still
-- have clients behind the same address.
local function awaits_address(over, since, longest)
  return over - since > (longest + 1) * 1000
end
--#file facts.lua
-- facts.lua: reads all that check_era.lua needs to decide. Times are in us of the server's clock.
--
--   now, scope       the server's time, and the argument `scope`
--   history          master_replid; nil if scripts get none, and then most facts are missing
--   previous         master_replid2
--   has_predecessor  whether `previous` is set, as it is after a promotion
--   record           the era record, or nil
--   longest          the length of the pause in ms: the greater of the record's and the caller's
--   caller           { history, is_new, knew_this, knew_other, name, longest }: what the client saw
--                    last. `longest` is set only if the client lengthens the pause
--   needs_replicas   whether replicas must follow this server before its pause begins
--   is_followed      whether they do
--   replicas         the caller's `acknowledged_by`
--   linked_since     since when all replicas have been connected, as far as the caller knows
--   marks            the marks of the server's pauses (see marks.lua)
--   sole_since       since when the previous primary cannot have granted, if the caller knows that
--   node             in a cluster, the node's pause if another slot's record has it. If the caller
--                    passed it, also { is_passed, ancestors, lifted }
--   own_pause        the slot's own pause, if the one in `record` is inherited from `node`
--   earlier_since    in a cluster, the latest start of a pause in other slots' records with an
--                    older replication id; '' if those have no pause
--   is_lock_slot    whether the key is a slot's that stores nothing about its node
--   lineage          the lineage record as stored
--   run, bytes_read  run_id, and total_net_repl_input_bytes
--   has_evicted, has_flushed   whether the statistics show that data was lost in this way
--   former_closed    when the caller's connection to a single server's former process closed
--   young_until      when the caller's wait at this young server ends
--   started          the latest time at which the server's process can have started
--   is_restart       whether `history` surely comes from a restart, and not from a failover

--#include records.lua

local NO_HISTORY = string.rep('0', 40)

local function info_section(section)
  local text = redis.pcall('INFO', section)
  return type(text) == 'string' and text or ''
end

-- If the slot that stores a node's record has just arrived, the node's pause is recorded in another
-- slot. Such `keys` cannot be declared in KEYS; if the server refuses them, they count as absent.
-- Returns the facts `node` and `earlier_since`.
local function search_former_homes(keys, facts)
  local node, earlier_since
  for key in string.gmatch(keys, '%S+') do
    local other = read_era(key)
    if other and other.history == facts.history then
      local is_final = other.state == BEGUN and not is_young_wait(other)
      local counts = is_final or (is_unsuspected(other) and facts.caller.is_new and not facts.needs_replicas)
      if counts and other.since <= facts.now then
        node = other
        if is_final then break end
      end
    elseif other then
      local began = other.state == PRISTINE and '' or other.state == BEGUN and other.since or facts.now
      if began >= (earlier_since or '') then earlier_since = began end
    end
  end
  return node, earlier_since
end

-- The server must show no sign of replicas, because a promoted server clears `master_replid2` when
-- its first one attaches.
local function is_restart(facts, replication)
  -- In a replicated service, a replica may restart as the primary without any sign of a failover.
  if facts.scope == 'service' then return false end
  local no_replicas = { 'connected_slaves:0\r', 'repl_backlog_active:0\r', 'master_replid2:' .. NO_HISTORY }
  for _, word in ipairs(no_replicas) do
    if not string.find(replication, word, 1, true) then return false end
  end
  return true
end

-- `given` comes from call.lua, and `replication` is the reply to INFO replication.
local function gather_facts(key, given, replication, now)
  local known, scope = given.known, given.scope
  local history = string.match(replication, 'master_replid:(%x+)')
  local record = read_era(key)
  local lineage = given.node_history ~= history and read_lineage(key) or nil
  -- Version 2.11 rewrites a padded length without its leading zero (see era_record.lua).
  local may_be_padded = record and lineage and scope ~= 'shard'
  local is_padded = may_be_padded and tonumber(lineage.longest) == record.longest - ADDRESS_MOVE_MS
  if is_padded then record.longest = record.longest - ADDRESS_MOVE_MS end
  local facts = { now = now, scope = scope, history = history, record = record, lineage = lineage }
  local recorded = record and record.longest or 0
  facts.longest = math.max(recorded, tonumber(given.longest))
  if not history then return facts end

  facts.previous = string.match(replication, 'master_replid2:(%x+)') or NO_HISTORY
  facts.has_predecessor = facts.previous ~= NO_HISTORY
  facts.needs_replicas = given.followed ~= '-'
  facts.is_followed = given.followed == history
  facts.replicas = given.replicas
  facts.linked_since = digits(now - given.linked_ms * 1000)
  facts.caller = {
    history = string.match(known, '^%x+'),
    is_new = known == '',
    knew_this = known == history,
    knew_other = known ~= '' and known ~= history,
    name = given.name,
    longest = facts.longest > recorded and given.longest or nil,
  }

  if given.dated_history == history then facts.sole_since = digits(now - given.sole_for_ms * 1000) end
  if given.former_closed_ms then facts.former_closed = digits(now - given.former_closed_ms * 1000) end

  local is_recorded = record and record.history == history
  if given.node_history == history then
    facts.node = given.node
    facts.is_lock_slot = scope == 'slot'
  elseif scope == 'shard' and not is_recorded and not facts.caller.knew_this then
    facts.node, facts.earlier_since = search_former_homes(given.former_homes, facts)
  end
  facts.marks = string.match((facts.lineage or facts.node).ancestors or '', '!.*;') or ''
  if facts.node and record and record.state ~= PRISTINE then facts.own_pause = read_inherited(key, record) end
  -- Every slot of a cluster gets here once an hour, so it reads no more INFO than it needs.
  if facts.is_lock_slot and (is_recorded or not record) then return facts end

  local server, stats = info_section('server'), info_section('stats')
  facts.run = string.match(server, 'run_id:(%x+)')
  facts.bytes_read = string.match(stats, 'total_net_repl_input_bytes:(%d+)')
  local seconds = tonumber(string.match(server, 'uptime_in_seconds:(%d+)') or 0)
  -- A call that the network has delayed must not begin a wait at a server that is old by now.
  local may_be_young = seconds <= math.max(math.ceil(facts.longest / 1000), 2)
  if given.young_ms and may_be_young then facts.young_until = now + given.young_ms * 1000 end
  if is_recorded then return facts end

  facts.has_evicted = string.find(stats, 'evicted_keys:[1-9]')
  -- A flush deletes the records too, so a new client finds its only trace in the statistics.
  facts.has_flushed = string.find(info_section('commandstats'), 'cmdstat_flush%a+:calls=[1-9]')
  -- The uptime may be rounded up.
  facts.started = digits(now - math.max(0, seconds - 1) * 1000000)
  facts.is_restart = is_restart(facts, replication)
  return facts
end
--#file gate.lua
-- gate.lua: the check before a grant. A script for a server that cannot have forgotten grants gets
-- no_gate.lua instead.

--#include era.lua

-- During the failover pause, returns the ms for which this lock must not be granted.
local function read_pause(now_us)
  local left, pause, _, failure = server_pause(KEYS[5], now_us)
  if not left then
    return nil, failure
      or redis.error_reply('SETTLING no client has checked yet whether this server may have forgotten grants')
  end
  if left > 0 and not (pause and redis.pcall('GET', KEYS[6]) == pause) then return left end
end
--#file inherit.lua
-- inherit.lua: how a cluster slot takes over its node's failover pause, and drops it again when a
-- proof has ended it. No I/O.
--
-- Three pauses meet here, each a table { since, state } (see records.lua):
--   node      the pause of the node that has the slot
--   own       the pause that the slot would have without its node's
--   recorded  the pause in the slot's era record: its own, or one that it has inherited

--#include records.lua

-- A pause of another server is over after this many times its length, because that server has
-- another clock.
local FOREIGN_PAUSE_FACTOR = 2

-- `pause` as the slot's. If it is the node's, its field `replaces` keeps `own`, which is nil if the
-- slot had no pause of its own.
local function inherit(pause, own, node)
  local taken = { since = pause.since, state = pause.state }
  local is_inherited = pause.since == node.since
  if is_inherited then taken.replaces = own or { since = pause.since, state = PRISTINE } end
  return taken
end

-- Whether the slot's own pause began after the node's, as when the slot has come from a paused
-- server.
local function is_own_later(own, node)
  if own.state == PRISTINE then return false end
  -- The node's pause has yet to begin.
  if node.state == UNCONFIRMED then return false end
  return node.state == PRISTINE or own.since > node.since
end

local function later_pause(own, node, now)
  if not is_own_later(own, node) then return { since = node.since, state = node.state } end
  local has_clock_gone_back = own.since > now
  return { since = has_clock_gone_back and now or own.since, state = own.state }
end

-- The slot's pause, after what has happened to the node's pause that `recorded` may stand for.
local function follow_node(recorded, facts)
  local node, own = facts.node, facts.own_pause
  local is_inherited = node and node.is_passed and own
  if not is_inherited then return recorded end
  if recorded.state == UNCONFIRMED then
    -- The slot waits for replicas only because its node did. Once the node's pause has begun, the
    -- slot inherits it, so that a proof ends both. A `node` from before that wait changes nothing.
    local is_stale = node.since < recorded.since and node.lifted < recorded.since
    if node.state == UNCONFIRMED or is_stale then return recorded end
    return inherit(later_pause(own, node, facts.now), own, node)
  end
  -- The node's start may have moved forward since the slot inherited it (see marks.lua).
  local is_lifted = recorded.since <= node.lifted
  if is_lifted then return later_pause(own, node, facts.now) end
  return recorded
end

-- The pause of a slot whose record has another replication id than its node, or nil if the slot
-- came from a server in its pause. `was_here`: the id is one that this node had before.
local function pause_from_node(facts, was_here)
  local recorded, node = facts.record, facts.node
  if not recorded then return inherit(node, nil, node) end
  if was_here then
    -- The node's pause covers a wait for replicas that the slot had only inherited.
    local is_inherited_wait = recorded.state == UNCONFIRMED and facts.own_pause
    local own = is_inherited_wait and facts.own_pause or recorded
    return inherit(later_pause(own, node, facts.now), own, node)
  end
  local foreign_pause_us = FOREIGN_PAUSE_FACTOR * facts.longest * US_PER_MS
  local is_over = recorded.state == BEGUN and facts.now - recorded.since > foreign_pause_us
  if recorded.state == PRISTINE or is_over then
    -- Either the slot came with all its locks, or this node has restarted with old data. To cover
    -- the restart, the slot takes the node's pause, or else one that began at the node's start.
    if not is_unsuspected(node) then return inherit(node, nil, node) end
    return inherit({ since = facts.started, state = BEGUN }, nil, node)
  end
end
--#file lineage.lua
-- lineage.lua: computes a server's next lineage record (see records.lua) from the facts. No I/O.

--#include records.lua

local MAX_ANCESTORS = 8

-- Whether the server had the replication id `id` before, and has kept that history's data.
local function is_ancestor(lineage, id)
  return id ~= nil and #id == 40 and string.find(lineage.ancestors or '', id, 1, true) ~= nil
end

-- `ancestors` with the byte counts of the previous primary and of this one, for proof.rs. A primary
-- reads no replication stream, so its count holds for as long as its replication id.
local function with_counts(ancestors, facts)
  local items = { string.match(ancestors, '^%x[%x,]*%x') }
  items[#items + 1] = string.match(ancestors, '#' .. string.sub(facts.previous, -16) .. '=%d+;')
  items[#items + 1] = facts.bytes_read and '#' .. string.sub(facts.history, -16) .. '=' .. facts.bytes_read .. ';'
  return items[1] and table.concat(items, ',')
end

-- Why the era record does not name the server's replication id, for the operator.
local function cause_of(facts, stored)
  local seen = facts.caller.history
  local is_blank = not (facts.record or stored.history or seen or facts.node or facts.earlier_since)
  if is_blank and facts.has_flushed then return 'flush' end
  if not facts.record and (seen == facts.history or stored.history == facts.history) then
    -- A flush would not have spared the lineage record.
    local may_be_flush = not stored.history and facts.has_flushed
    return not may_be_flush and facts.has_evicted and 'eviction' or 'flush'
  end
  if facts.has_predecessor and facts.scope ~= 'server' then return 'failover' end
  return (facts.record or not facts.caller.is_new or facts.has_predecessor) and 'restart' or 'replicas'
end

-- The lineage under a new replication id. `stored` is the one under the former id.
local function succeed(stored, facts, is_same_process)
  local lineage, record = { longest = stored.longest, setter = stored.setter }, facts.record
  if not (is_same_process or stored.history == facts.previous) then return lineage end
  local all = stored.history .. (stored.ancestors and ',' .. stored.ancestors or '')
  local ids, counts = string.match(all, '^([%x,]*%x)(.*)$')
  lineage.ancestors = string.sub(ids, 1, 41 * MAX_ANCESTORS - 1) .. counts
  -- If the era record is lost or names another id, the previous pause is no longer known.
  if record and record.history == stored.history and record.state ~= UNCONFIRMED and not facts.node then
    lineage.former_run, lineage.former_since, lineage.former_state = stored.run, record.since, record.state
  end
  return lineage
end

-- Returns the lineage, and whether the same primary has only got a new id, which loses no write.
local function next_lineage(facts)
  local stored, caller = facts.lineage or { ancestors = facts.node.ancestors }, facts.caller
  if facts.is_lock_slot then return stored, false end
  local is_new_id = not facts.record or facts.record.history ~= facts.history
  -- A primary gets a new id, and no previous one, when its first replica attaches or when it frees
  -- its backlog. A primary that was a replica in between has a previous id.
  local is_same_process = facts.run and stored.run == facts.run and not facts.has_predecessor
  local cause = is_new_id and cause_of(facts, stored)

  local lineage = stored
  if facts.lineage and stored.history ~= facts.history then
    lineage = succeed(stored, facts, is_same_process)
  elseif is_new_id then
    lineage.former_run = nil
  end
  -- A client that knew an unrelated id may have been at a second successor of the previous primary.
  -- That server's grants are not here, so nothing can be proved.
  if caller.history and caller.history ~= facts.history and not is_ancestor(lineage, caller.history) then
    lineage.former_run = nil
  end
  local is_same_primary = is_new_id and is_same_process and lineage.former_run ~= nil
  -- The pause of the same primary goes on, and so keeps its cause.
  if is_same_primary then lineage.former_run, cause = nil, stored.cause end

  lineage.ancestors = with_counts(lineage.ancestors or '', facts)
  lineage.history, lineage.run, lineage.cause = facts.history, facts.run, cause or lineage.cause
  if caller.longest then lineage.longest, lineage.setter = caller.longest, caller.name end
  return lineage, is_same_primary
end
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
  if facts.is_lock_slot then -- 16
    local node = facts.node
    if node.state == UNCONFIRMED then return pause, marks, true end
    if node.since > pause.since then pause = inherit(node, pause.replaces or facts.own_pause or pause, node) end
    return pause, marks
  end
  if not facts.is_followed then return pause, marks, true end -- 17
  if facts.linked_since > pause.since then pause = { since = facts.linked_since, state = BEGUN } end -- 18
  return pause, with_mark(marks, pause.since, facts.replicas)
end

-- Puts `marks` into `lineage`. A proof would bring back the previous primary's pause, so there
-- must be none if that pause is early.
local function record_marks(lineage, marks, replicas)
  if lineage.former_run and mark_of(marks, lineage.former_since) < replicas then lineage.former_run = nil end
  if marks ~= '' then lineage.ancestors = (lineage.ancestors and lineage.ancestors .. ',' or '') .. marks end
end
--#file no_gate.lua
-- no_gate.lua: stands in for gate.lua.

local function read_pause() end
--#file preview.lua
-- preview.lua: replies as check_era.lua would, and changes nothing. It has the same KEYS and ARGV.

local READS = { GET = true, INFO = true, TIME = true }
local function only_reads(run)
  return function(command, ...) if READS[command] then return run(command, ...) end end
end
-- Hides the server's `redis` from the code below.
local redis = { call = only_reads(redis.call), pcall = only_reads(redis.pcall), error_reply = redis.error_reply }
--#script check_era.lua
--#file prove.lua
-- prove.lua: ends the failover pause, after the client has checked at the previous primary that
-- this server has all its writes.
--
-- KEYS[1] era      the server's era record (see era_record.lua and records.lua)
-- ARGV[1] history  the replication id that was checked
-- ARGV[2] run      the run_id of the previous primary
-- ARGV[3] found    how many replicas have both replication ids, including the previous primary
-- ARGV[4] replicas the client's `acknowledged_by`
-- returns 1 the pause is ended, 0 the records no longer wait for this proof, -1 too few replicas

--#include role.lua
--#include clock.lua
--#include records.lua
--#include marks.lua

local info, refusal = read_replication()
if refusal then return refusal end
local now_us, failure = read_clock()
if failure then return failure end
local key, history = KEYS[1], ARGV[1]
local record, lineage = read_era(key), read_lineage(key)
-- Another failover may have happened since the check.
if not string.find(info, 'master_replid:' .. history, 1, true) then return 0 end
if not record or record.history ~= history or record.state ~= BEGUN then return 0 end
if lineage.history ~= history or lineage.former_run ~= ARGV[2] then return 0 end

-- The replicas that were not found may have acknowledged leases of another primary in between. The
-- proof ends the pause for all clients, so it must satisfy those that left the marks too.
local marks = lineage.ancestors or ''
local marked = math.max(mark_of(marks, record.since, 0), mark_of(marks, lineage.former_since, 0))
if tonumber(ARGV[3]) < math.max(tonumber(ARGV[4]), marked) then return -1 end

lineage.former_run, lineage.lifted = nil, record.since
local former = { since = lineage.former_since, state = lineage.former_state }
local pause = carried_over(former, record.longest, now_us)
if is_young_wait(former) then
  -- Its start may have moved, and its mark moves with it (see marks.lua).
  lineage.ancestors = lineage.ancestors and string.gsub(lineage.ancestors, '!' .. former.since, '!' .. pause.since)
end
write_era(key, history, pause, record.longest, KEPT_MS)
write_lineage(key, lineage)
return 1
--#file read_replicas.lua
-- read_replicas.lua: returns the primary's list of replicas, and keeps its cut record up to date.
--
-- A primary drops its silent replicas after a minute, and then looks like one that has none. The
-- record remembers them: "<replication id> <greatest number of silent replicas>", or
-- "<replication id> ended" after `redismutex pause --end`. It counts only under the same id.
--
-- KEYS[1] cut   the cut record
-- ARGV[1] lag   a replica with a greater lag, in seconds, is silent
-- ARGV[2] kept  the record's expiry in ms
-- returns {INFO replication, the record or '', its rest in ms}; nil if scripts get no such INFO

local info = redis.pcall('INFO', 'replication')
local history = type(info) == 'string' and string.match(info, 'master_replid:(%x+)')
if not history then return false end

local live, silent, least_lag = 0, 0, math.huge
for line in string.gmatch(info, '\nslave%d+:(ip=[^\r\n]*)') do
  local lag = string.match(line, ',lag=(%d+)')
  local is_listed = lag and string.find(line, ',port=[1-9]') and string.find(line, ',state=') and string.find(line, ',offset=')
  if is_listed and tonumber(lag) <= tonumber(ARGV[1]) then
    live = live + 1
  elseif is_listed then
    silent = silent + 1
    least_lag = math.min(least_lag, tonumber(lag))
  end
end

local stored = redis.pcall('GET', KEYS[1])
if type(stored) ~= 'string' then stored = '' end
if live > 0 then
  if stored ~= '' then redis.pcall('DEL', KEYS[1]) end
  return { info, '', 0 }
end

-- A full server refuses these writes. Each client then relies on its own copy.
local recorded = string.match(stored, '^' .. history .. ' (%w+)$')
if recorded == 'ended' then
  -- A replica that was heard after this was last written has fallen silent anew, so the stop is
  -- another. A lag is in whole seconds.
  local left = redis.pcall('PTTL', KEYS[1])
  local age_ms = type(left) == 'number' and left >= 0 and tonumber(ARGV[2]) - left or 0
  if (least_lag + 1) * 1000 < age_ms then recorded = nil end
end
if recorded == 'ended' then
  if silent > 0 then redis.pcall('SET', KEYS[1], stored, 'PX', ARGV[2]) end
elseif silent > (tonumber(recorded or '0') or 0) then
  stored = string.format('%s %d', history, silent)
  redis.pcall('SET', KEYS[1], stored, 'PX', ARGV[2])
end
if stored == '' then return { info, '', 0 } end
local left = redis.pcall('PTTL', KEYS[1])
return { info, stored, type(left) == 'number' and left or 0 }
--#file records.lua
-- records.lua: reads and writes an era record (see era_record.lua), and the two records beside it.
-- A pause is a table { since, state }, with the field `added_ms` if it outlasts the longest lease,
-- and `is_padded` if its stored length is.
--
-- A lineage record is "<history> <run> <ancestors> <cause> <former run> <former since> <former
-- state> <lifted> <longest> <setter>", with "-" for an empty field:
--   history, run  the server's replication id and run_id
--   ancestors     its earlier replication ids, newest first, separated by commas. Byte counts
--                 follow as further items, "#<last 16 digits of an id>=<bytes>;": how much
--                 the primary with that id had read as a replica. A stored list may be cut
--                 short, so each count names its id and ends with ';'. The last item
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

--#include era_record.lua

local US_PER_MS = 1000
-- 400 days, so that even a yearly job finds the records, and begins no pause.
local KEPT_MS = 34560000000
-- The pause waits for replicas, has begun, or is not needed because no grant is known to be lost.
local UNCONFIRMED, BEGUN, PRISTINE = '0', '1', '2'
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
  local history, over, since, longest, state = parse_era(get(key))
  return history and { history = history, over = tonumber(over), since = since, longest = longest, state = state }
end

local function write_era(key, history, pause, longest, record_ttl)
  local over = pause.since
  if pause.state == UNCONFIRMED then
    over = string.rep('9', 16)
  elseif pause.state == BEGUN then
    over = digits(pause.since + (longest + (pause.added_ms or 0) + 1) * US_PER_MS)
  end
  local length = pause.is_padded and '0' .. digits(longest + ADDRESS_MOVE_MS) or digits(longest)
  local record = table.concat({ history, over, pause.since, length, pause.state }, ' ')
  -- A server at maxmemory accepts SET only from a script that has already written.
  redis.call('PEXPIRE', key, digits(record_ttl))
  redis.call('SET', key, record, 'PX', digits(record_ttl))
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

-- The slot's own pause, if the one in its era `record` is inherited. An ACL may refuse that
-- record, and then the inherited pause stays.
local function read_inherited(key, record)
  local pattern = '^' .. record.history .. ' ' .. record.since .. ' (%d+) ([012])$'
  local since, state = string.match(get(beside(key, 'inherited')), pattern)
  return since and { since = since, state = state }
end

local function write_inherited(key, history, pause, record_ttl)
  local record = table.concat({ history, pause.since, pause.replaces.since, pause.replaces.state }, ' ')
  redis.pcall('SET', beside(key, 'inherited'), record, 'PX', digits(record_ttl))
end

-- The ms until the longest lease, counted from `since`, has ended.
local function leases_left(since, longest, now)
  return math.max(0, math.floor((since - now) / US_PER_MS) + longest + 1)
end

-- The ms for which `pause` still keeps free locks from being granted.
local function pause_left(pause, longest, now)
  if pause.state == PRISTINE then return 0 end
  if pause.state == UNCONFIRMED then return longest end
  return leases_left(pause.since, longest + (pause.added_ms or 0), now)
end

-- Whether `pause` is only the wait at a young server (see young.lua).
local function is_young_wait(pause)
  return pause.state == BEGUN and string.sub(pause.since, -6) == '$YOUNG_WAIT_SUFFIX'
end

-- Whether a returning client may still turn the wait `pause` into a pause for lost grants. Its
-- start was moved back by up to the longest lease.
local function is_recent_wait(pause, longest, now) return leases_left(pause.since, 2 * longest, now) > 0 end

-- Whether no client has known of a lost grant when `pause` was recorded.
local function is_unsuspected(pause) return pause.state == PRISTINE or is_young_wait(pause) end

-- The pause after a failover that lost no write. An unfinished pause goes on.
-- PRISTINE is kept only while a returning client may still turn it into a pause, because it also
-- makes a slot from another server pause.
-- So is the wait at a young server, or clients would wait at each young successor too.
local function carried_over(pause, longest, now)
  if is_young_wait(pause) and not is_recent_wait(pause, longest, now) then
    return { since = digits(pause.since + 1), state = BEGUN }
  end
  local since = pause.since > now and now or pause.since
  return { since = since, state = now - since > (longest + 1) * US_PER_MS and BEGUN or pause.state }
end
--#file restore.lua
-- restore.lua: a valid holder restores its lock during the failover pause. In a quorum the script
-- also sets the lock on a server that never granted it, so that the holder keeps its majority if
-- one of the granting servers fails.
--
-- KEYS    lock, queue, seen, grant, era, shown (see keys.lua and era.lua)
-- ARGV[1] token       owner token of the holder
-- ARGV[2] expiry      ms from now
-- ARGV[3] owner       the grant record after the fence
-- ARGV[4] record_ttl  ms for which the grant record is kept
-- ARGV[5] fence       of the holder's grant
-- ARGV[6] history     replication id, read on this connection before the holder's validity was
--                     checked
-- ARGV[7] vote        one of the four below
-- returns 1 it lasts for expiry at least, 0 not ours

--#include keys.lua
--#include clock.lua
--#include era.lua
--#include last_grant.lua
--#include touch.lua
local token, expiry, owner, record_ttl, own_fence = ARGV[1], ARGV[2], ARGV[3], ARGV[4], tonumber(ARGV[5])
local vote = ARGV[7]
-- This server decides alone.
local is_alone = vote == '0'
-- It is part of a quorum.
local is_voter = vote == '1'
-- It is part of a quorum, whose majority has renewed the lease since it first refused a renewal.
local is_owed = vote == '2'
-- With '3', it decides alone, but the lock may have been granted during a pause. So the restore
-- ends no pause.

local now_us, failure = read_clock()
if failure then return failure end
local holder = try('GET', lock)
failure = touch_record(grant, record_ttl, holder == token) or type(holder) == 'table' and holder
if failure then return failure end
local left, pause, history, refusal = server_pause(KEYS[5], now_us)
if refusal then return refusal end
local is_paused = left and left > 0 and history == ARGV[6]
local has_shown = pause and try('GET', KEYS[6]) == pause

local fence, granted = last_grant()
fence = tonumber(fence or 0)
local votes = is_voter or is_owed
-- Whether a server of a quorum lacks the holder's lock and may set it. If the grant record names
-- this holder, the lock may have been released by force, so a majority must have renewed it since.
local lacks_vote = votes and left == 0 and not holder and (is_owed or granted ~= token)

if holder == token then
  -- Always write, as renew.lua does.
  call('PEXPIRE', lock, string.format('%.0f', math.max(call('PTTL', lock), tonumber(expiry))))
elseif not (is_paused or lacks_vote) or (has_shown and not holder) then
  -- Nothing may be restored, or the lock was restored in this pause and has been released since.
  return 0
else
  --#include stale_entries.lua
  -- Another holder is replaced only if its fence is lower: the server has missed later grants. In a
  -- quorum it is never replaced: it may yet win a majority, and two servers' fences have no order.
  if holder and (votes or not (fence < own_fence and (granted == holder or is_reserved(holder)))) then return 0 end
  -- Refuse if the record shows a later grant, or that this grant was released, possibly by force.
  if not holder and fence >= own_fence and not (is_owed or granted == token) then return 0 end
  call('SET', lock, token, 'PX', expiry)
  -- Keep the recorded fence if it is greater than the holder's. That happens if this server voted
  -- last, executed a repeated request, or briefly gave its vote to a rival.
  call('SET', grant, string.format('%.0f', math.max(fence, own_fence)) .. owner, 'PX', record_ttl)
  remove_entries(token)
end
-- Record the restore, which ends the pause for this lock. A server of a quorum must not do so,
-- because another client may hold the lock with a vote that this server has forgotten.
if is_paused and pause and is_alone then
  call('SET', KEYS[6], pause, 'PX', record_ttl)
  --#include watchers.lua
  -- Wake the waiters at the end of this lease; they would otherwise sleep until the pause ends.
  if not has_shown then hint_first(call('PTTL', lock)) end
end
return 1
--#file stale_entries.lua
-- stale_entries.lua: the queue of a server that has missed writes may list a holder as a waiter.

--#include keys.lua

-- The entries of `token` in the sorted set `key`, up to rank `last`.
local function entries_of(token, key, last)
  local found = {}
  for _, waiter in ipairs(call('ZRANGE', key, '0', last)) do
    local _, _, length, _, _, named = string.match(waiter, '$QUEUE_ENTRY(.*)')
    if length and string.sub(named, 1, length) == token then found[#found + 1] = waiter end
  end
  return found
end

-- Whether the lock is only reserved for `token`, a polling waiter that does not hold it yet.
local function is_reserved(token)
  return entries_of(token, seen, '-1')[1] ~= nil
end

local function remove_entries(token)
  for _, waiter in ipairs(entries_of(token, queue, '99')) do
    call('ZREM', queue, waiter)
    call('ZREM', seen, waiter)
  end
end
--#file withheld.lua
-- withheld.lua: answers an acquire at a server that is too young to grant. It tells a held lock and
-- a stored result from a free lock, as acquire.lua does in a pause, but changes nothing. A waiter
-- must not queue, because a release would hand it the lock.
--
-- KEYS[1] lock
-- KEYS[2] result  only for a single flight (see flight/store.lua)
-- ARGV[1] token   owner token of this acquisition
-- ARGV[2] poll    ms after which a waiter is to ask again at the latest
-- ARGV[3] giver   for an adoption, the current owner token of the lock
-- returns {server time us, left ms, 0, 1}  busy, and no release will wake the caller
--         {0, result}                      the stored result
--         nil                              acquire.lua or adopt.lua would grant the lock

--#include role.lua
--#include clock.lua
local token, poll, giver = ARGV[1], tonumber(ARGV[2]), ARGV[3]

local _, refusal = read_replication()
if refusal then return refusal end
local now_us, failure = read_clock()
if failure then return failure end

if KEYS[2] then
  local extra, result = string.match(redis.call('GET', KEYS[2]) or '', '^%d+ (%d+) (.*)$')
  if extra and (extra == '0' or redis.call('PTTL', KEYS[2]) > tonumber(extra)) then return { 0, result } end
end

local holder = redis.call('GET', KEYS[1])
local is_available = not holder
if giver then is_available = holder == giver end
if is_available or holder == token then return false end
local left = redis.call('PTTL', KEYS[1])
return { now_us, left >= 0 and math.min(left, poll) or poll, 0, 1 }
--#file young.lua
-- young.lua: records the wait at a young primary of Sentinel or a cluster, because a planned
-- failover to an older replica would escape a wait that only the clients know. No I/O. The numbers
-- are the rows of the table in docs/internals/protocol.md.
--
-- The wait is stored as a pause that has begun. It is shorter than the longest lease, so its start
-- is moved back. That start is the last microsecond of a second, which tells it from a pause for
-- lost grants wherever it is copied: to a slot, to a replica, or into the lineage record.

--#include records.lua

local US_PER_S = 1000000

-- When the recorded wait ends, or 0 if `pause` is none. A longer lease does not move that end.
local function recorded_end_us(pause, facts)
  if not is_young_wait(pause) then return 0 end
  local is_recorded = facts.record and facts.record.since == pause.since
  return pause.since + 1 + (is_recorded and facts.record.longest or facts.longest) * US_PER_MS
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
  local since = digits(math.min(start_s, math.floor(now_us / US_PER_S)) * US_PER_S - 1)
  if since == decided.since then return decided end
  return { since = since, state = BEGUN }
end
--#file flight/acquire.lua
-- flight/acquire.lua: return the stored result. If there is none, take the mutex or wait for it.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then result (see store.lua)
-- ARGV[1] to ARGV[7] as in the mutex's acquire.lua
-- ARGV[8] age     ms since the newest caller that a subscribed waiter stands for began; see
--                 newest.lua
-- returns {0, result}  the caller neither holds the lock nor waits for it any more
--         otherwise what the mutex's acquire.lua returns

--#include keys.lua
--#include clock.lua
local result, token, own_entry = KEYS[#KEYS], ARGV[1], ARGV[5]

local stored = try('GET', result)
if type(stored) == 'table' then return stored end
local stored_us, extra, start = string.match(stored or '', '^(%d+) (%d+) ()')
local first_queued_us = tonumber(ARGV[7] or '0')
-- A caller that was waiting when the result was stored gets it even after its ttl.
if stored_us and (extra == '0'
  or (first_queued_us > 0 and first_queued_us <= tonumber(stored_us))
  or call('PTTL', result) > tonumber(extra)) then
  --#include role.lua
  -- A replica may not have an invalidation yet, and no write follows that it would refuse.
  local _, refusal = read_replication()
  if refusal then return refusal end
  local is_holder = try('GET', lock) == token
  if is_holder then
    --#include last_grant.lua
    local now_us, failure = read_clock()
    if failure then return failure end
    -- A result that is younger than the grant is the holder's own. This request is then a late copy
    -- of its acquire, and the holder still relies on the lock.
    if tonumber(last_grant() or now_us) < tonumber(stored_us) and tonumber(stored_us) <= tonumber(now_us) then
      return { 0, string.sub(stored, start) }
    end
  end
  if is_holder or (own_entry and call('ZSCORE', queue, own_entry)) then
    local function release(ARGV)
      --#script release.lua
    end
    local released = release({ token, own_entry })
    if type(released) == 'table' then return released end
  end
  return { 0, string.sub(stored, start) }
end

local function acquire()
  --#script acquire.lua
end
local reply = acquire()
if ARGV[8] and not (type(reply) == 'table' and reply.err) and call('ZSCORE', queue, own_entry) then
  call('ZADD', seen, string.format('%.3f', read_clock() / 1000 - ARGV[8]), own_entry)
  call('PEXPIRE', seen, QUEUE_KEPT_MS)
end
return reply
--#file flight/acquire_small.lua
-- flight/acquire_small.lua: runs flight/acquire.lua, unless the stored result is too large. A
-- client may have many of these calls in flight, because it knows how long their replies can be.
--
-- KEYS and ARGV[1] to ARGV[9] as in that script. After its last argument comes one more: the bytes
-- reserved for the result
-- returns {0, length}  the stored result is longer than that, and nothing was done
--         otherwise what that script returns

local reserved_bytes = tonumber(table.remove(ARGV))
local found = redis.pcall('GET', KEYS[#KEYS])
if type(found) == 'string' and #found > reserved_bytes then return { 0, #found } end
--#script flight/acquire.lua
--#file flight/invalidate.lua
-- flight/invalidate.lua: delete the stored result, and keep a running computation from storing one.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then result (see store.lua)
-- ARGV[1] record_ttl  ms for which a running computation is remembered
-- returns 1

--#include keys.lua
--#include role.lua
local _, refusal = read_replication()
if refusal then return refusal end
local result, holder = KEYS[5], try('GET', lock)

-- DEL is the first write, so that a server at maxmemory accepts the SET too.
local deleted = try('DEL', result)
if type(deleted) == 'table' then return deleted end
if type(holder) == 'string' and string.find(holder, '^~flight:') then
  call('SET', result, '!' .. holder, 'PX', ARGV[1])
elseif deleted == 0 then
  -- WAIT covers only the writes of its connection, and a replica may lack an earlier DEL.
  call('SET', result, '!', 'PX', ARGV[1])
  call('DEL', result)
end
return 1
--#file flight/newest.lua
-- newest.lua: chooses which of the waiters for a result computes it. The one with the newest caller
-- has the most time left.
--
-- A subscribed waiter may stand for several callers, and its score in `seen` is the time at which
-- the newest began. For any other waiter the ticket counts.

--#include keys.lua

-- Returns that entry and its ticket, among the consecutive such waiters at the head of the queue.
-- The list `flights` keeps the others, in case this one is dead.
local function newest_flight(flights)
  if not flights[1] then
    -- The search is limited, so that it does not block the server.
    local SEARCHED, PAGE = 2000, 100
    for from = 0, SEARCHED - PAGE, PAGE do
      local page = call('ZRANGE', queue, string.format('%.0f', from), string.format('%.0f', from + PAGE - 1), 'WITHSCORES')
      for at = 1, #page, 2 do
        local _, _, _, channel = string.match(page[at], '$QUEUE_ENTRY~flight:')
        if not channel then break end
        local began = string.sub(channel, 1, 1) ~= '-' and call('ZSCORE', seen, page[at])
        flights[#flights + 1] = { page[at], page[at + 1], began and began * 1000 or tonumber(page[at + 1]), began }
      end
      if #flights < from + PAGE then break end
    end
    table.sort(flights, function(one, other) return one[3] < other[3] end)
  end
  local newest = table.remove(flights)
  if newest[4] then call('ZREM', seen, newest[1]) end
  return newest[1], newest[2]
end
--#file flight/store.lua
-- flight/store.lua: store the holder's result, and wake the callers that wait for it. They leave
-- the queue, so the release that follows hands the lock to a waiter that wants the lock itself.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then
-- KEYS[5] result  string: "<server time us> <extra ms> <result>". The key outlives the result's ttl
--                 by <extra ms>, during which only earlier waiters get the result.
--                 Or "!<token>": an invalidation has overtaken that holder's computation
-- ARGV[1] token   owner token of the holder
-- ARGV[2] ttl     ms for which new callers get the result
-- ARGV[3] result
-- ARGV[4] record_ttl  optional: release the lock too (see release_unawaited.lua)
-- returns 2 stored and released, 1 stored or overtaken, 0 not ours

--#include keys.lua
--#include clock.lua
--#include role.lua
--#include watchers.lua
local result, ttl = KEYS[5], tonumber(ARGV[2])

local now_us, failure = read_clock()
if failure then return failure end
local _, refusal = read_replication()
if refusal then return refusal end
local holder = try('GET', lock)
if type(holder) == 'table' then return holder end
if holder ~= ARGV[1] then return 0 end
local previous = try('GET', result)
if previous == '!' .. holder then return 1 end
local has_result = type(previous) == 'string' and string.sub(previous, 1, 1) ~= '!'

-- The search is limited, so that it does not block the server. A waiter further back finds the
-- result when it asks again, or when it is handed the lock.
local SEARCHED = 2000
local served, waiters = {}, call('ZRANGE', queue, '0', string.format('%.0f', SEARCHED - 1))
for _, waiter in ipairs(waiters) do
  if string.find(waiter, '~flight:', 1, true) and string.find(waiter, '$QUEUE_ENTRY~flight:') then
    served[#served + 1] = waiter
  end
end

-- Every waiter asks again within this time, even if it misses the message.
local LONGEST_SLEEP_MS = 60000
-- The waiters for the previous result may not have read it yet, so the key's life never shrinks.
local is_awaited = served[1] or waiters[SEARCHED]
local record_ttl = math.max(ttl, is_awaited and LONGEST_SLEEP_MS or 1, has_result and call('PTTL', result) or 1)
local record = now_us .. string.format(' %.0f ', record_ttl - ttl) .. ARGV[3]
-- This is the first write, so that a server at maxmemory refuses it.
local set = try('SET', result, record, 'PX', string.format('%.0f', record_ttl))
if set.err then return set end

local is_told = {}
for _, waiter in ipairs(served) do
  call('ZREM', queue, waiter)
  call('ZREM', seen, waiter)
  local channel = channel_of(waiter)
  if string.sub(channel, 1, 1) ~= '-' and not is_told[channel] then
    is_told[channel] = true
    -- This hint tells all waiters of the lock in that process to ask again in 1 ms.
    publish(channel, '1')
  end
end
if served[1] then
  -- The remaining waiters have moved up, so the first of them must now watch the holder's lease.
  hint_first(1)
end
--#include release_unawaited.lua
return release_unawaited(lock, queue, grant, holder, ARGV[4])
--#file acquire.lua
-- acquire.lua: take the lock, or wait for it in the queue. Idempotent by owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token       owner token of this acquisition
-- ARGV[2] expiry      ms that the lease lasts
-- ARGV[3] owner       the grant record after the fence: " <length of token> <token><label>"
-- ARGV[4] record_ttl  ms for which the grant record is kept
-- ARGV[5] waiter      this acquisition's entry in the queue; absent: do not queue
-- ARGV[6] window      ms for which a polling waiter counts as alive; 0 or absent: it is subscribed
-- ARGV[7] ticket      server time in us at which this waiter first queued; 0 or absent: it has not
--                     yet
-- ARGV[9] first       an earlier entry of this waiter, which `waiter` replaces at the same position
-- returns fence                                granted: the lease lasts for expiry
--         -server time us                      busy
--         {server time us, left ms, place, foreign}
--         busy, to a waiter that has queued before. left: -1 if the record has no expiry; place:
--         how many waiters would notice the holder's death before this one; foreign: 1 if no script
--         granted the lock, so its release wakes no waiter, and 2 if scripts cannot publish
--         {server time us, left ms, place, 0, ms}  the failover pause lasts for another ms
--
-- The common cases come first, with the smallest replies: formatting a reply element costs about as
-- much as a command.

--#include keys.lua
--#include clock.lua
local token, expiry, owner, record_ttl = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local own_entry, window, ticket = ARGV[5], ARGV[6] or '0', ARGV[7] or '0'

local now_us, failure = read_clock()
if failure then return failure end
local found = call('EXISTS', lock, queue)
local holder = found > 0 and try('GET', lock)
if holder and type(holder) == 'table' then return holder end
local queue_exists, is_repeat = found > (holder and 1 or 0), ticket ~= '0'

local first_ticket = ARGV[9] and queue_exists and try('ZSCORE', queue, ARGV[9])
if first_ticket and type(first_ticket) == 'string' then
  local added = try('ZADD', queue, 'NX', first_ticket, own_entry)
  if type(added) == 'table' then return added end
  call('ZREM', queue, ARGV[9])
end

-- It is a grant if the lock is free, or if this token already has it (the reply was lost).
local is_grant, pause_left = not holder or holder == token, nil
if is_grant then
  --#include gate.lua
  pause_left, failure = read_pause(now_us)
  if failure then return failure end
end
if is_grant and not pause_left then
  --#include fence.lua
  if not (holder or queue_exists or is_repeat) then
    local taken = try('SET', lock, token, 'PX', expiry)
    return taken.err and taken or next_fence(grant, now_us, now_us .. owner, record_ttl)
  end
  --#include take_over.lua
  local caller = { token = token, expiry = expiry, owner = owner, record_ttl = record_ttl, entry = own_entry }
  if holder then return confirm_grant(caller, now_us) end
  local reply, successor = grant_in_order(caller, is_repeat, now_us)
  if reply then return reply end
  -- The hand-off may have emptied the queue, which then needs its TTL again.
  holder, queue_exists = successor, false
end

--#include enqueue.lua
if not is_repeat then return begin_waiting(own_entry, window, queue_exists, pause_left, now_us) end
--#include keep_waiting.lua
return keep_waiting(own_entry, window, ticket, holder, call('PTTL', lock), pause_left, now_us)
--#file acquire_batch.lua
-- acquire_batch.lua: runs acquire.lua for several first attempts, in order. After an error the
-- client sends each attempt separately.
--
-- KEYS    n locks, then their n queue keys, n seen keys and n grant keys (see keys.lua); then, if
--         the server may have forgotten grants, era (see era.lua)
-- ARGV[1] tokens      the n owner tokens, one after the other
-- ARGV[2] length      of each token
-- ARGV[3] expiry      ms that each lease lasts
-- ARGV[4] record_ttl  ms for which the grant records are kept
-- ARGV[5] label       of all holders
-- ARGV[6] and on: the n entries in the queues; absent: do not queue
-- returns {fence, position, reply, position, reply, ...}  each listed position (from 1) has its own
--         reply of acquire.lua; all other locks are granted with `fence`

--#include calls.lua
--#include clock.lua
--#include fence.lua
local keys, sub = KEYS, string.sub
local tokens, length, expiry, record_ttl, label = ARGV[1], tonumber(ARGV[2]), ARGV[3], ARGV[4], ARGV[5]
local count = #tokens / length

local now_us, failure = read_clock()
if failure then return failure end
local era_key = keys[4 * count + 1]
if era_key then
  --#include era.lua
  local left, _, _, refusal = server_pause(era_key, now_us)
  if refusal then return refusal end
  if left ~= 0 then return redis.error_reply('SETTLING ask for each lock by itself') end
end

local function acquire(KEYS, ARGV)
  --#script acquire.lua
end

local unpack = table.unpack or unpack
local has_queues = call('EXISTS', unpack(keys, count + 1, 2 * count)) > 0
local replies, head = { now_us }, now_us .. ' ' .. ARGV[2] .. ' '
for at = 1, count do
  local token, grant = sub(tokens, (at - 1) * length + 1, at * length), keys[3 * count + at]
  local reply
  if not (has_queues and call('EXISTS', keys[count + at]) == 1)
    and call('SET', keys[at], token, 'NX', 'PX', expiry) then
    reply = next_fence(grant, now_us, head .. token .. label, record_ttl)
  else
    local owner = ' ' .. ARGV[2] .. ' ' .. token .. label
    reply = acquire({ keys[at], keys[count + at], keys[2 * count + at], grant },
      { token, expiry, owner, record_ttl, ARGV[5 + at] })
  end
  if reply ~= now_us then
    replies[#replies + 1] = at
    replies[#replies + 1] = reply
  end
end
return replies
--#file adopt.lua
-- adopt.lua: take over a lock whose holder has passed on its owner token. The token is replaced, so
-- two processes that were given the same token cannot both get the lock. Never recreates an expired
-- lock. Idempotent by the new owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token       owner token of the new holder
-- ARGV[2] expiry      ms that the lease lasts
-- ARGV[3] owner       the grant record after the fence: " <length of token> <token><label>"
-- ARGV[4] record_ttl  ms for which the grant record is kept
-- ARGV[5] giver       current owner token of the lock
-- returns fence              ours: the lease lasts for expiry
--         -server time us    the lock has another token, or is free
--         {server time us, 0, 0, 0, ms}  refused until the failover pause ends in ms

--#include keys.lua
--#include clock.lua
--#include touch.lua

local now_us, failure = read_clock()
if failure then return failure end
local holder = try('GET', lock)
local is_given = holder == ARGV[5] or holder == ARGV[1]
failure = touch_record(grant, ARGV[4], is_given) or type(holder) == 'table' and holder
if failure then return failure end
if not is_given then return '-' .. now_us end

--#include gate.lua
-- During a failover pause the giver may not be the holder: the server may have lost a later grant.
local pause_left, refusal = read_pause(now_us)
if refusal then return refusal end
if pause_left then return { now_us, 0, 0, 0, pause_left } end

local before, expiry = call('PTTL', lock), ARGV[2]
-- If this is a repeated request that arrives after an extension, keep the longer lease.
if holder == ARGV[1] and before > tonumber(expiry) then expiry = string.format('%.0f', before) end
local set = try('SET', lock, ARGV[1], 'PX', expiry)
if set.err then return set end
--#include fence.lua
--#include watchers.lua
-- A new fence lets a store distinguish the giver's late writes from those of the new holder.
local fence = next_fence(grant, now_us, now_us .. ARGV[3], ARGV[4])
if before < 0 or before > tonumber(expiry) then hint_first(expiry) end
return fence
--#file extend.lua
-- extend.lua: replace the length of the lease. Never recreates an expired lock.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token       owner token of the holder
-- ARGV[2] expiry      ms from now; replaces the remaining time, even if that is longer
-- ARGV[3] record_ttl  ms for which the grant record is kept
-- ARGV[4] seen_end    optional: the condition for shortening the lease (see stale_cut.lua)
-- ARGV[5] fence       of a quorum's holder (see raise_fence.lua); `seen_end` may then be empty
-- returns 1 it lasts for expiry, 0 not ours, or the end of a lease that was not shortened

--#include keys.lua
--#include role.lua
--#include stale_cut.lua
--#include touch.lua

local holder = try('GET', lock)
if type(holder) == 'table' then return holder end
local failure = touch_record(grant, ARGV[3], holder == ARGV[1]) or select(2, read_replication())
if failure then return failure end
if holder ~= ARGV[1] then return 0 end
local before = call('PTTL', lock)
local lease_end = unseen_end(ARGV[4] ~= '' and ARGV[4], before, ARGV[2])
if lease_end then return lease_end end
if ARGV[5] then
  --#include raise_fence.lua
  raise_fence(grant, ARGV[5])
end
call('PEXPIRE', lock, ARGV[2])
if before >= 0 and before <= tonumber(ARGV[2]) then return 1 end

--#include watchers.lua
-- The lease now ends earlier than the waiters expect.
hint_first(ARGV[2])
return 1
--#file hand_to.lua
-- hand_to.lua: grants the lock to a waiter that has just been removed from the queue.

--#include fence.lua
--#include live_waiter.lua

-- Returns the waiter's token and channel, or nil if it is dead. The arguments are `live_waiter`'s.
local function hand_to(waiter, waited_us, now_us, known)
  local handed, lease, record_ttl, length, channel, id, named = live_waiter(waiter, waited_us, now_us, known)
  if not handed then return end
  call('SET', lock, handed, 'PX', lease)
  if id then
    local fence = next_fence(grant, now_us, now_us .. ' ' .. length .. ' ' .. named, record_ttl)
    -- If PUBLISH is denied, the waiter discovers the grant at its next poll.
    publish(channel, lease, id, length, handed, now_us, fence)
  end
  return handed, channel
end
--#file holders.lua
-- holders.lua: reads the locks of a batch.

-- The values of the first `count` of KEYS.
local function read_holders(count)
  -- An ACL that was written for single locks lacks MGET, and a refusal would fill ACL LOG.
  if redis.acl_check_cmd and redis.acl_check_cmd('MGET', KEYS[1]) then
    return redis.call('MGET', (table.unpack or unpack)(KEYS, 1, count))
  end
  local holders = {}
  for at = 1, count do holders[at] = redis.pcall('GET', KEYS[at]) end
  return holders
end
--#file inspect.lua
-- inspect.lua: read the holder and the waiters. Changes nothing.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), last (see once_begin.lua), and, if the server
--         may have forgotten grants, era (see era.lua)
-- ARGV[1] most  how many waiters to list; unless it is 0, up to 100 holders of a group are listed
-- ARGV[2] caller  the token of an acquisition that has found the lock busy. If present, only its
--                 own entry among those waiters is listed, and only the holders that its error
--                 needs
-- returns {server time us, token or nil, left ms, grant or nil, number of waiters,
--          {waiter, ticket, waiter, ticket, ...}, last run or nil, era record or nil,
--          the holders of a group (see list_holders.lua) or nil}

--#include clock.lua
local now_us, failure = read_clock()
if failure then return failure end
local last, holder, holders = tonumber(ARGV[1]) - 1, redis.call('GET', KEYS[1]), false
if holder and string.sub(holder, 1, 7) == '~group:' then
  --#include list_holders.lua
  holders = list_holders(last >= 0 and 100 or 0, now_us, ARGV[2])
end
local waiters = last >= 0
  and redis.call('ZRANGE', KEYS[2], '0', string.format('%.0f', last), 'WITHSCORES') or {}
if ARGV[2] then
  local own, caller = {}, ARGV[2]
  for at = 1, #waiters, 2 do
    if string.find(waiters[at], caller, 1, true) then
      local _, _, length, _, _, rest = string.match(waiters[at], '$QUEUE_ENTRY(.*)')
      if rest and string.sub(rest, 1, tonumber(length)) == caller then
        own = { waiters[at], waiters[at + 1] }
      end
    end
  end
  waiters = own
end
return {
  tonumber(now_us),
  holder,
  redis.call('PTTL', KEYS[1]),
  redis.call('GET', KEYS[4]),
  redis.call('ZCARD', KEYS[2]),
  waiters,
  redis.call('GET', KEYS[5]),
  KEYS[6] and redis.call('GET', KEYS[6]) or false,
  holders,
}
--#file lock_only.lua
-- lock_only.lua: all mutex operations on the lock key alone, for a user who may not touch the other
-- keys, and for a cluster slot that is being migrated. There is no queue, so waiters poll. The
-- fence is the server's time. If scripts may not call TIME, a grant returns 'OK' instead.
--
-- KEYS[1] lock    the lock record
-- ARGV[1] verb    acquire, adopt, renew, extend, release or inspect
-- ARGV[2] token   owner token
-- ARGV[3] expiry  ms
-- ARGV[4]         adopt: `giver`, the lock's current owner token; extend: `seen_end`, as in
--                 extend.lua
-- returns what the script of that verb returns

-- Redis 6 needs this to write after it has read the clock; newer servers do it anyway.
if redis.replicate_commands then redis.replicate_commands() end
local lock, verb, token, expiry = KEYS[1], ARGV[1], ARGV[2], ARGV[3]
--#include calls.lua
--#include clock.lua
--#include role.lua

local holder = try('GET', lock)
if type(holder) == 'table' then return holder end
local now_us = read_clock()
if verb == 'inspect' then return { now_us or 0, holder, call('PTTL', lock), false, 0, {} } end

local _, refusal = read_replication()
if refusal then return refusal end
local is_ours = holder == token

-- Only `extend` may shorten the holder's lease. The others write even a lease that is long enough,
-- so that a replica refuses instead of answering from stale data.
local function lengthened()
  return string.format('%.0f', math.max(tonumber(expiry), call('PTTL', lock)))
end

local function take(is_free)
  if not (is_free or is_ours) then return { now_us or 0, call('PTTL', lock), 0, 1 } end
  local set = try('SET', lock, token, 'PX', is_ours and lengthened() or expiry)
  return set.err and set or now_us or 'OK'
end

if verb == 'acquire' then return take(not holder) end
if verb == 'adopt' then
  local giver = ARGV[4]
  return take(holder == giver)
end
if not is_ours then return 0 end
if verb == 'release' then return try('DEL', lock) end
if verb == 'renew' then return try('PEXPIRE', lock, lengthened()) end

--#include stale_cut.lua
local seen_end = tonumber(ARGV[4])
return unseen_end(seen_end, call('PTTL', lock), expiry) or try('PEXPIRE', lock, expiry)
--#file release.lua
-- release.lua: release the lock, or leave the queue. Hands the lock to the next live waiter in the
-- same step.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token       owner token of this acquisition
-- ARGV[2] waiter      this acquisition's entry in the queue, to be taken out; absent or '-': it
--                     never queued; empty: it never queued, but may be restoring its lock at this
--                     server
-- ARGV[3] record_ttl  ms to which the life of the grant record is cut if the lock becomes free;
--                     absent: it keeps its life
-- ARGV[4] first       the entry that the queue may have instead of `waiter`
-- ARGV[5] fence       of a quorum's holder (see raise_fence.lua); `record_ttl` and `first` may then
--                     be empty
-- returns 1 it was ours and is released, 0 it was not ours (only the queue entry was removed)

--#include keys.lua
local own_entry, record_ttl = ARGV[2] ~= '-' and ARGV[2], ARGV[3] ~= '' and ARGV[3]

local holder = try('GET', lock)
local is_ours = holder == ARGV[1]
if is_ours and ARGV[5] then
  --#include raise_fence.lua
  raise_fence(grant, ARGV[5])
end
local waiting = is_ours and not own_entry and try('ZCARD', queue)
-- If nobody waits, nothing is handed off, so the failover check below is not needed.
if waiting == 0 then
  if record_ttl then try('PEXPIRE', grant, record_ttl) end
  return call('DEL', lock)
end

--#include clock.lua
--#include gate.lua
local now_us, failure = read_clock()
if failure then return failure end
local pause_left, refusal = read_pause(now_us)
if refusal then return refusal end

local rank
if own_entry and own_entry ~= '' then
  rank = call('ZRANK', queue, own_entry)
  call('ZREM', queue, own_entry)
  call('ZREM', seen, own_entry)
  if ARGV[4] and ARGV[4] ~= '' then
    rank = rank or call('ZRANK', queue, ARGV[4])
    call('ZREM', queue, ARGV[4])
  end
end

if is_ours and not pause_left then
  --#include hand_to.lua
  -- If `queue` holds another type, `head` is an error, which counts as an empty queue.
  local head, was_first, known, flights = try('ZPOPMIN', queue), true, {}, nil
  while head[1] do
    local waiter, waited_us = head[1], now_us - head[2]
    -- The rest of the old lease, if the waiters behind may be sleeping until it ends.
    local expected = waiting ~= 1 and waited_us > SLOW_US and call('PTTL', lock)
    -- The literal search comes first, because the pattern backtracks on the entry of a mutex.
    if waiting ~= 1 and string.find(waiter, '~flight:', 1, true)
      and string.find(waiter, '$QUEUE_ENTRY~flight:') and type(try('ZCARD', queue)) == 'number' then
      --#include newest.lua
      call('ZADD', queue, head[2], waiter)
      flights = flights or {}
      local newest, ticket = newest_flight(flights)
      call('ZREM', queue, newest)
      was_first, waiter, waited_us = was_first and newest == waiter, newest, now_us - ticket
    end
    local successor, channel = hand_to(waiter, waited_us, now_us, known)
    if successor and expected then
      --#include watchers.lua
      local lasts = call('PTTL', lock)
      hint_first(lasts, was_first and lasts >= expected and channel)
    end
    if successor then return 1 end
    -- This waiter is dead, so try the next. If that one gets the lock, both waiters that watched
    -- the lease may be gone, so `was_first` is cleared and hint_first notifies two processes.
    head, was_first = try('ZPOPMIN', queue), false
  end
  if record_ttl then try('PEXPIRE', grant, record_ttl) end
  return call('DEL', lock)
end

--#include watchers.lua
if pause_left then
  -- In the failover pause there is no hand-off, because the server may have forgotten a grant.
  if is_ours then
    call('DEL', lock)
    --#include last_grant.lua
    -- Remove the token from the grant record, so that a restore still in flight is refused.
    local fence, granted = last_grant()
    if granted == holder then call('SET', grant, fence .. ' 0 ', 'PX', '$FENCE_RETENTION_MS') end
  end
  -- The first waiters ask at once: they may not wait for the pause, or a proof may have ended it.
  if is_ours or rank == 0 then hint_first(1) end
elseif rank == 0 then
  -- The waiter that left was a watcher, so a message passes that job to the next.
  hint_first(0, channel_of(own_entry))
elseif rank then
  local first, second, second_rank = watchers(channel_of(own_entry), math.min(rank, 10000))
  local was_second = first and channel_of(first) ~= channel_of(own_entry) and (not second or second_rank >= rank)
  if was_second then hint_first(0) end
end
return is_ours and 1 or type(holder) == 'table' and holder or 0
--#file release_batch.lua
-- release_batch.lua: runs release.lua for several holders that have no entry in a queue. After an
-- error the client sends each release separately.
--
-- KEYS    n locks, then their n queue keys (see keys.lua); then, with `record_ttl` or `fences`,
--         their n grant keys; then, if the server may have forgotten grants, era (see era.lua).
--         The other keys of a hand-off are derived, because sending them would slow every batch
-- ARGV[1] tokens      the n owner tokens, one after the other
-- ARGV[2] length      of each token
-- ARGV[3] record_ttl  as in release.lua
-- ARGV[4] fences      only on a quorum: n arguments, each as in release.lua
-- returns {1, position, reply, position, reply, ...}  each listed position (from 1) has its own
--         reply of release.lua, or nil if that failed or was skipped; all other locks are released

--#include calls.lua
--#include holders.lua
local keys, sub, unpack = KEYS, string.sub, table.unpack or unpack
local tokens, length, record_ttl = ARGV[1], tonumber(ARGV[2]), ARGV[3] ~= '' and ARGV[3]
local count = #tokens / length

local function release(KEYS, ARGV)
  --#script release.lua
end

-- A lock for which nobody waits needs no hand-off, and so no failover check.
local has_queues = call('EXISTS', unpack(keys, count + 1, 2 * count)) > 0
local holders, free, others = read_holders(count), {}, {}
for at = 1, count do
  if holders[at] == sub(tokens, (at - 1) * length + 1, at * length)
    and not (has_queues and call('EXISTS', keys[count + at]) == 1) then
    free[#free + 1] = keys[at]
    if ARGV[4] then
      --#include raise_fence.lua
      raise_fence(keys[2 * count + at], ARGV[3 + at])
    end
    if record_ttl then try('PEXPIRE', keys[2 * count + at], record_ttl) end
  else
    others[#others + 1] = at
  end
end
if free[1] then call('DEL', unpack(free)) end

-- No error may end the script from here on: a release that is repeated looks like a lost lock.
local has_grants = record_ttl or ARGV[4]
local era = keys[(has_grants and 3 or 2) * count + 1]
local replies, may_derive = { 1 }, nil
for _, at in ipairs(others) do
  local token, stem = sub(tokens, (at - 1) * length + 1, at * length), sub(keys[count + at], 1, -#'queue' - 1)
  local hands_off = holders[at] == token
  -- Some servers refuse an undeclared key, which would cut a hand-off short after its first write.
  -- Kvrocks does so only for a write, and raises even through `try`. No queue entry is empty.
  if hands_off and may_derive == nil then may_derive = pcall(call, 'ZREM', stem .. 'seen', '') end
  local has_run, reply = false, nil
  if may_derive or not hands_off then
    has_run, reply = pcall(release,
      { keys[at], stem .. 'queue', stem .. 'seen', stem .. 'grant', era, stem .. 'shown' },
      { token, '-', record_ttl, '', ARGV[3 + at] })
  end
  replies[#replies + 1] = at
  replies[#replies + 1] = has_run and type(reply) == 'number' and reply
end
return replies
--#file renew.lua
-- renew.lua: lengthen the lease to at least expiry. Never recreates an expired lock.
--
-- A late renewal from another connection must not shorten an extension.
--
-- KEYS[1] lock, KEYS[2] grant (see keys.lua)
-- ARGV[1] token       owner token of the holder
-- ARGV[2] expiry      ms from now
-- ARGV[3] record_ttl  ms for which the grant record is kept
-- returns 1 it lasts for expiry at least, 0 not ours

--#include role.lua
--#include touch.lua

local holder = try('GET', KEYS[1])
local failure = touch_record(KEYS[2], ARGV[3], holder == ARGV[1]) or select(2, read_replication())
if failure then return failure end
if type(holder) == 'table' then return holder end
if holder ~= ARGV[1] then return 0 end
-- Always write, so that replicas that acknowledge the renewal also have the lock.
local lasts = math.max(call('PTTL', KEYS[1]), tonumber(ARGV[2]))
call('PEXPIRE', KEYS[1], string.format('%.0f', lasts))
return 1
--#file renew_batch.lua
-- renew_batch.lua: does what renew.lua does for several locks, with one check of the role. After an
-- error the client sends each renewal separately.
--
-- KEYS    n locks, then their n grant keys (see keys.lua)
-- ARGV[1] tokens      the n owner tokens, one after the other
-- ARGV[2] length      of each token
-- ARGV[3] expiry      ms from now
-- ARGV[4] record_ttl  ms for which the grant records are kept
-- returns {1, position, 0, position, 0, ...}  each listed position (from 1) is not ours; all other
--         locks last for expiry at least

--#include holders.lua
--#include role.lua
--#include touch.lua
local keys, sub = KEYS, string.sub
local tokens, length, expiry, record_ttl = ARGV[1], tonumber(ARGV[2]), ARGV[3], ARGV[4]
local count, shortest = #tokens / length, tonumber(expiry)

local _, failure = read_replication()
if failure then return failure end
local holders, replies = read_holders(count), { 1 }
for at = 1, count do
  if holders[at] == sub(tokens, (at - 1) * length + 1, at * length) then
    call('PEXPIRE', keys[count + at], record_ttl)
    local left = call('PTTL', keys[at])
    call('PEXPIRE', keys[at], left > shortest and string.format('%.0f', left) or expiry)
  else
    failure = touch_record(keys[count + at], record_ttl, false)
    if failure then return failure end
    replies[#replies + 1] = at
    replies[#replies + 1] = 0
  end
end
return replies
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
--#file take_over.lua
-- take_over.lua: grants a lock that is already the caller's, or is free while there are waiters.
-- `caller` has the arguments of acquire.lua: { token, expiry, owner, kept, entry }.

--#include fence.lua
--#include watchers.lua

-- Takes the caller out of the queue, and returns its fence.
local function record_grant(caller, now_us)
  if caller.entry then
    call('ZREM', queue, caller.entry)
    call('ZREM', seen, caller.entry)
  end
  return next_fence(grant, now_us, now_us .. caller.owner, caller.record_ttl)
end

-- The lock is the caller's: a reply or a message was lost, or it was reserved for this polling
-- waiter. Only a reservation is shortened, since a lease may have been extended. Returns the fence.
local function confirm_grant(caller, now_us)
  local was_reserved = caller.entry and call('ZREM', seen, caller.entry) == 1
  local before, expiry = call('PTTL', lock), tonumber(caller.expiry)
  if was_reserved or before < expiry then call('PEXPIRE', lock, caller.expiry) end
  local fence = record_grant(caller, now_us)
  if was_reserved and before > expiry then hint_first(expiry) end
  return fence
end

-- The holder has died, so this request does the hand-off. Returns the caller's reply, or else nil
-- and the token of the waiter that gets the lock.
local function grant_in_order(caller, is_repeat, now_us)
  --#include hand_to.lua
  --#include newest.lua
  local known, flights, holder = {}, {}, nil
  while not holder do
    local head = call('ZRANGE', queue, '0', '0', 'WITHSCORES')
    local waiter, ticket = head[1], head[2]
    if waiter and string.find(waiter, '$QUEUE_ENTRY~flight:') then waiter, ticket = newest_flight(flights) end
    if not waiter or waiter == caller.entry then
      local set = try('SET', lock, caller.token, 'PX', caller.expiry)
      if set.err then return set end
      if not waiter and is_repeat then
        --#include hint_all.lua
        hint_all(caller.entry)
      end
      -- The caller leaves the queue first, so that hint_first notifies other waiters instead.
      local fence = record_grant(caller, now_us)
      hint_first(caller.expiry)
      return fence
    end
    call('ZREM', queue, waiter)
    holder = hand_to(waiter, now_us - ticket, now_us, known)
  end
  -- If this request arrived after a later one of the same token, the caller may be the new holder.
  if holder == caller.token then call('PEXPIRE', lock, caller.expiry) end
  hint_first(call('PTTL', lock))
  return holder == caller.token and record_grant(caller, now_us), holder
end
--#file once_begin.lua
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
--#file once_end.lua
-- once_end.lua: record the end time and exit code of a run, if it is still the last run. A run that
-- never started does not count as an attempt. If a failover or a restart has lost the start, the
-- holder of the lock writes the whole record, so that the run is not repeated.
--
-- KEYS[1] lock, KEYS[2] last (see once_begin.lua); with ARGV[10] also KEYS[3] queue, KEYS[4] grant
-- ARGV[1] token   owner token under which the run began
-- ARGV[2] code    exit code; 0: success; empty: the run never started
-- ARGV[3] due, ARGV[4] started, ARGV[5] tries, ARGV[6] kept, ARGV[7] owner, ARGV[8] lasting
--                 as once_begin.lua has recorded them; optional, and only with an exit code
-- ARGV[9] releasing    optional: the holder has begun its release. It may no longer restore its
--                      lock, so a free lock counts as its own
-- ARGV[10] record_ttl  optional: release the lock too (see release_unawaited.lua)
-- returns 2 recorded and released, 1 recorded, 0 another run has begun since

if redis.replicate_commands then redis.replicate_commands() end
local record = redis.call('GET', KEYS[2])
local due, started, finished, tries, last_code, length, start =
  string.match(record or '', '^(%d+) (%d+) (%d+) (%d+) (%d+) (%d+) ()')

local function now_ms()
  local time = redis.call('TIME')
  return string.format('%.0f', time[1] * 1000 + math.floor(time[2] / 1000))
end

--#include release_unawaited.lua
local function recorded()
  return release_unawaited(KEYS[1], KEYS[3], KEYS[4], ARGV[1], ARGV[10])
end

local function restore()
  local has_succeeded = finished ~= '0' and last_code == '0'
  local is_earlier_attempt = due == ARGV[3] and tries + 0 < ARGV[5] + 0 and not has_succeeded
  if due and not is_earlier_attempt and due + 0 >= ARGV[3] + 0 then return 0 end
  local holder = redis.call('GET', KEYS[1]) or (ARGV[9] and ARGV[1])
  if holder ~= ARGV[1] then return 0 end
  local whole = table.concat({ ARGV[3], ARGV[4], now_ms(), ARGV[5], ARGV[2] }, ' ') .. ARGV[7]
  --#include store_run.lua
  store_run(KEYS[2], whole, ARGV[6], ARGV[8])
  return recorded()
end

if not due or string.sub(record, start, start + length - 1) ~= ARGV[1] then return ARGV[3] and restore() or 0 end
--#include replace_run.lua
-- If the end is already recorded, this is a retry after a lost reply.
if finished ~= '0' then
  replace_run(KEYS[2], record)
  return recorded()
end
local code, rest = ARGV[2], string.sub(record, start)
if code == '' then
  -- Undo the attempt. Remove the token too, so that a repeated request cannot undo another one.
  tries, code, length, rest = string.format('%.0f', tries - 1), '0', '0', string.sub(rest, length + 1)
else
  finished = now_ms()
end
local head = table.concat({ due, started, finished, tries, code, length }, ' ')
replace_run(KEYS[2], head .. ' ' .. rest)
return recorded()
--#file replace_run.lua
-- replace_run.lua: replaces the record of the last run (see once_begin.lua), and keeps its expiry.
--
-- A repeated request stores the same record again, because WAIT covers only the writes of its own
-- connection.

local function replace_run(key, record)
  -- A server at maxmemory accepts SET only from a script that has already written.
  local left = redis.call('PTTL', key)
  if left > 0 then redis.call('PEXPIRE', key, string.format('%.0f', left)) end
  if left == -1 then redis.call('DEL', key) end
  redis.call('SET', key, record, 'KEEPTTL')
end
--#file store_run.lua
-- store_run.lua: writes the record of the last run (see once_begin.lua).

-- Whether a full server evicts only keys that have an expiry.
local function evicts_only_volatile()
  local info = redis.pcall('INFO', 'memory')
  if type(info) ~= 'string' then return false end
  -- Some managed services have a limit, and show no `maxmemory`.
  return string.find(info, 'maxmemory_policy:volatile-', 1, true) and not string.find(info, '\nmaxmemory:0\r', 1, true)
end

-- A `lasting` record gets no expiry where that keeps it from being evicted: it is read so seldom
-- that it would go first, and the run would be repeated.
local function store_run(key, record, ttl, lasting)
  -- A server at maxmemory accepts SET only from a script that has already written.
  redis.call('PEXPIRE', key, ttl)
  if lasting == '1' and evicts_only_volatile() then
    redis.call('SET', key, record)
  else
    redis.call('SET', key, record, 'PX', ttl)
  end
end
--#file share/acquire.lua
-- share/acquire.lua: take a share of the lock, or wait for it in the mutex's queue. Idempotent by
-- owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] to ARGV[7] as in the mutex's acquire.lua
-- returns what that script returns; `left` is the time until the first holder's lease ends
--
-- It has three stages. A free lock without waiters is taken like a mutex. Otherwise the caller
-- joins the holders if it is first in line and fits. Otherwise it waits. A part shares no variable
-- with this script but the keys: it only defines the functions that follow its include.

--#include keys.lua
--#include clock.lua
--#include gate.lua
local token, expiry, owner, record_ttl = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local own_entry, window, ticket = ARGV[5], ARGV[6] or '0', ARGV[7] or '0'

local now_us, failure = read_clock()
if failure then return failure end
local found = call('EXISTS', lock, queue)
local holder = found > 0 and try('GET', lock)
if holder and type(holder) == 'table' then return holder end
local queue_exists = found > (holder and 1 or 0)
local is_repeat = ticket ~= '0'

-- Joining a group needs the failover check too: the server may have forgotten other holders.
local pause_left, refusal = read_pause(now_us)
if refusal then return refusal end

-- Take a free lock.
if not (holder or queue_exists or is_repeat or pause_left) then
  --#include fence.lua
  local taken = try('SET', lock, token, 'PX', expiry)
  return taken.err and taken or next_fence(grant, now_us, now_us .. owner, record_ttl)
end

-- Join the holders.
--#include admit.lua
local group = load_group(holder, now_us)
group.retention = record_ttl - expiry
if not pause_left then
  local is_ours = holds(group, token)
  -- A waiter that was taken for dead, or forgotten in a failover, returns to its old position.
  if is_repeat and queue_exists and not is_ours then
    --#include requeue.lua
    local score = old_score(own_entry, ticket, now_us)
    if call('ZADD', queue, 'NX', score, own_entry) == 1 then lower_bookmark(score) end
  end
  local is_first = is_ours or not queue_exists or admit(group, own_entry)
  -- If this request arrived after a later one of the same token, `admit` may have granted that.
  if is_ours or (is_first and fits(group, token)) or (group.new_owner and holds(group, token)) then
    local fence = give(group, token, label_of(owner, token), expiry)
    if own_entry then
      call('ZREM', queue, own_entry)
      -- A share that was reserved for this polling waiter may last longer than the lease.
      local was_reserved = call('ZREM', seen, own_entry) == 1 and is_ours
      if was_reserved then replace_lease(group, token, expiry) end
    end
    if queue_exists then
      admit(group)
      group.needs_hint = true
      group.former_first = nil
    elseif is_repeat and not is_ours then
      --#include hint_all.lua
      hint_all(own_entry)
    end
    save(group, queue_exists)
    return fence
  end
end
save(group, queue_exists)

-- Wait.
--#include enqueue.lua
if not is_repeat then
  -- `admit` may have emptied the queue, so its TTL is set again. A longer one stays, because it
  -- belongs to the bookmark (see watchers.lua).
  local has_bookmark = queue_exists and call('PTTL', queue) > tonumber(QUEUE_KEPT_MS)
  return begin_waiting(own_entry, window, has_bookmark, pause_left, now_us)
end
--#include keep_waiting.lua
return keep_waiting(own_entry, window, ticket, group.holder, first_lease_left(group), pause_left, now_us)
--#file share/admit.lua
-- admit.lua: grants a shared lock to the first waiters, in order, until one does not fit.

--#include group.lua
--#include live_waiter.lua

-- Returns true if nobody is left ahead of the queue entry `caller`.
local function admit(group, caller)
  -- One script admits at most this many, so that it does not block the server.
  local MOST = 128
  local admitted, known = 0, {}
  while admitted < MOST do
    local head = call('ZRANGE', queue, '0', '0', 'WITHSCORES')
    local waiter = head[1]
    if not waiter or waiter == caller then return true end
    local waited_us = group.now_us - head[2]
    local token, lease, record_ttl, length, channel, id, named = live_waiter(waiter, waited_us, group.now_us, known)
    -- A dead waiter is removed even if it does not fit, or it would block everyone behind it.
    if token and not fits(group, token) then return false end
    call('ZREM', queue, waiter)
    if token then
      local fence, is_share = give(group, token, string.sub(named, length + 1), lease), string.find(token, SHARE)
      admitted, group.retention = admitted + 1, record_ttl - lease
      if waited_us > SLOW_US then
        local is_no_shorter = group.stored_end and group.now + lease >= group.stored_end
        group.needs_hint, group.former_first = true, not group.needs_hint and is_no_shorter and channel or nil
      end
      if id then
        -- Without the "s", a share asks again, and that request admits the waiters behind it.
        local mark = is_share and admitted < MOST and 's' or ''
        group.messages[#group.messages + 1] = { channel, lease, mark .. id, length, token, group.now_us, fence }
      end
      if not is_share then return false end
    end
  end
  return false
end
--#file share/adopt.lua
-- share/adopt.lua: take over a share whose holder has passed on its owner token, or turn a mutex
-- into a share (a downgrade). Admits the waiters that fit then. Idempotent by the new owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] to ARGV[5] as in the mutex's adopt.lua. If the giver is a share, the new token has the
--         same weight and limit
-- returns what that script returns

--#include admit.lua
--#include clock.lua
--#include gate.lua
--#include touch.lua
local token, giver = ARGV[1], ARGV[5]

local now_us, failure = read_clock()
if failure then return failure end
local holder = try('GET', lock)
failure = touch_record(grant, ARGV[4], false) or type(holder) == 'table' and holder
if failure then return failure end
local queue_exists = call('EXISTS', queue) == 1
local pause_left, refusal = read_pause(now_us)
if refusal then return refusal end
if pause_left then return { now_us, 0, 0, 0, pause_left } end

local group, fence = load_group(holder, now_us), '-' .. now_us
if holds(group, giver) or holds(group, token) then
  if group.holder == giver then group.holder = false end
  -- The new token enters first, so that the group is never empty.
  fence = give(group, token, label_of(ARGV[3], token), ARGV[2])
  if giver ~= token then leave(group, giver) end
  admit(group)
  group.needs_hint, group.former_first = true, nil
end
save(group, queue_exists)
return fence
--#file share/group.lua
-- group.lua: the holders of a shared lock.
--
-- A share's owner token is "~share:<weight>:<limit>:<unique>". A share may join if the weights of
-- all holders, with its own, stay within the least of their limits. So the holders need not agree
-- on a limit, and none ever has more company than it has allowed.
--
-- A sole share is stored like a mutex. From the second share on, the lock key holds
-- "~group:<time>" and expires with the longest lease, so a mutex sees one holder. The shares are in
-- the last two KEYS:
--   shares  sorted set: token -> server time in ms at which its lease ends, and for each distinct
--           limit: limit -> the sum of those holders' weights, negated. It counts only while the
--           lock key names a group
--   labels  hash: token -> "<fence> <label>", for holders with a label
--
-- A script works in three steps, so that it writes the lock key and the grant record only once:
--   1. `load_group` reads the sums, and drops the shares whose leases have ended.
--   2. `give`, `leave`, `lengthen` and `replace_lease` change single shares, and note in the group
--      what else has to change.
--   3. `save` makes those changes, and then tells the waiters. No script may return without it.
--
-- The group is a table. These fields say how the lock stands:
--   now_us, now     the server's time, as text in us and as a number in ms
--   holder          the value of the lock key; false if the lock is free
--   is_group        whether `holder` names a group
--   weights         limit -> the sum of the weights of the shares with that limit
--   ends            when the longest lease ends; nil if `save` has to read that from `shares`
-- These say what is stored, so that `save` writes only what differs:
--   stored_weights  `weights` as `shares` has them
--   stored_end      when the lock key expires; nil if `save` has to write the key in any case
-- These describe the grant record:
--   retention       the ms by which the record outlives the longest lease
--   fence           the fence of this script's last grant; nil before its first
--   new_owner       the rest of a new record; nil if the record stays
--   covered_end     the end of the lease for which a renewal has kept it; nil without a renewal
-- These are for the waiters:
--   messages        the arguments of each `publish` of a grant
--   needs_hint      whether the first waiters may sleep past the end of a lease
--   former_first    the argument of `hint_first`; nil if both of the first waiters need the hint

--#include clock.lua
--#include keys.lua
--#include last_grant.lua
--#include publish.lua

local shares, labels = KEYS[#KEYS - 1], KEYS[#KEYS]
local SHARE, GROUP, GROUP_LABEL = '^~share:(%d+):(%d+):', '~group:', 'shares'

local function text(number) return string.format('%.0f', number) end

-- The label in `owner`, which is " <length of token> <token><label>".
local function label_of(owner, token) return string.sub(string.match(owner, '^ %d+ (.*)'), #token + 1) end

-- As `last_grant`, but a missing or malformed record has the fence 0.
local function last_fence()
  local fence, token, label = last_grant()
  if not fence or #fence ~= 16 then return '0', '', '' end
  return fence, token, label
end

local function count(group, token, sign)
  local weight, limit = string.match(token, SHARE)
  local sum = (group.weights[limit] or 0) + sign * weight
  group.weights[limit] = sum > 0 and sum or nil
end

local function close_if_empty(group)
  if next(group.weights) then return end
  call('DEL', lock, shares, labels)
  group.holder, group.is_group, group.stored_weights = false, false, {}
end

-- The ms from `group.now` until the lock key expires, or a negative reply of PTTL. Before Redis
-- 7.2, the clock runs on during a script, so PTTL alone is too short after a stall of the server.
local function lock_left(group)
  local left = call('PTTL', lock)
  return left < 0 and left or left + string.sub(read_clock(), 1, -4) - group.now
end

-- Reads the holders, and drops the expired ones. `holder` is the value of the lock key.
local function load_group(holder, now_us)
  local now_ms = string.sub(now_us, 1, -4)
  local group = { holder = holder, is_group = false, now_us = now_us, now = tonumber(now_ms), weights = {},
    stored_weights = {}, retention = '$FENCE_RETENTION_MS', messages = {}, needs_hint = false }
  -- A group whose `shares` is missing (evicted) is no group here. Its lock key then counts as an
  -- exclusive holder, so it admits nobody until it expires.
  local highest = holder and string.sub(holder, 1, #GROUP) == GROUP
    and tonumber(call('ZRANGE', shares, '-1', '-1', 'WITHSCORES')[2] or '')
  if not highest then return group end
  group.is_group, group.ends, group.stored_end = true, highest, highest
  -- Scores can be too low after a slot has moved: share_only.lua has lengthened the lock key alone
  -- and marked it with "!", or this server's clock is ahead. Only the key's TTL is right then.
  local key_end = group.now + call('PTTL', lock)
  local is_marked = string.sub(holder, -1) == '!'
  if is_marked or math.abs(key_end - highest) > 1 then key_end = group.now + lock_left(group) end
  local outlives_scores = key_end > highest + 1
  -- If this server's clock is behind, the key expires before the scores, and `save` lengthens it.
  if key_end < highest - 1 then group.stored_end = key_end end
  if is_marked or outlives_scores then
    for _, token in ipairs(call('ZRANGE', shares, '0', '+inf', 'BYSCORE')) do
      call('ZADD', shares, 'GT', text(key_end + 1), token)
    end
    group.holder, group.ends, group.stored_end = string.match(holder, '^[^!]*'), nil, nil
  end
  -- The sums have negative scores, so they come before the expired holders.
  local rows = call('ZRANGE', shares, '-inf', '(' .. now_ms, 'BYSCORE', 'WITHSCORES')
  for at = 1, #rows, 2 do
    local member, score = rows[at], tonumber(rows[at + 1])
    if score < 0 then
      group.weights[member], group.stored_weights[member] = -score, -score
    else
      call('ZREM', shares, member)
      try('HDEL', labels, member)
      count(group, member, -1)
    end
  end
  close_if_empty(group)
  return group
end

local function holds(group, token)
  return group.holder == token or (group.is_group and call('ZSCORE', shares, token) and true)
end

-- Whether `token` may join the holders: all weights together must stay within every limit.
local function fits(group, token)
  if not group.holder then return true end
  local weight, limit = string.match(token, SHARE)
  if not weight then return false end
  local used, least = tonumber(weight), tonumber(limit)
  if not group.is_group then
    local other_weight, other_limit = string.match(group.holder, SHARE)
    return other_weight and used + other_weight <= math.min(least, tonumber(other_limit))
  end
  for other_limit, sum in pairs(group.weights) do
    used, least = used + sum, math.min(least, tonumber(other_limit))
  end
  return used <= least
end

-- Lengthens the lease of `token` to `lease` ms. An open group gains `token` if it is new.
local function lengthen(group, token, lease)
  if group.is_group then
    local ends = group.now + lease + 1
    if call('ZADD', shares, 'GT', text(ends), token) == 1 then count(group, token, 1) end
    group.ends = group.ends and math.max(group.ends, ends)
  elseif call('PTTL', lock) < tonumber(lease) then
    call('PEXPIRE', lock, lease)
  end
end

-- Makes the lease of the holder `token` end in `lease` ms, even if that shortens it.
local function replace_lease(group, token, lease)
  if group.is_group then
    call('ZADD', shares, text(group.now + lease + 1), token)
  else
    call('PEXPIRE', lock, lease)
  end
  group.ends, group.needs_hint, group.former_first = nil, true, nil
end

local function set_label(token, fence, label)
  if label ~= '' then try('HSET', labels, token, fence .. ' ' .. label) end
end

-- Turns a free lock or a sole share into a group.
local function open_group(group)
  -- An earlier group's keys remain if its lock key has expired, or was released by force.
  call('DEL', shares, labels)
  local first, left = group.holder, lock_left(group)
  group.holder, group.is_group, group.ends, group.stored_end = GROUP .. group.now_us, true, 0, nil
  if not first then return end
  lengthen(group, first, left < 0 and '$FENCE_RETENTION_MS' or left)
  if group.new_owner then return set_label(first, group.fence, label_of(group.new_owner, first)) end
  local fence, token, label = last_fence()
  if token == first then set_label(first, fence, label) end
end

-- The grant record must name the lock key's value, or a waiting mutex takes it for a foreign lock,
-- and a valid mutex cannot restore its lock over a stale group.
local function record(group, fence, label)
  group.fence = fence
  group.new_owner = ' ' .. #group.holder .. ' ' .. group.holder .. (group.is_group and GROUP_LABEL or label)
end

-- Keeps the grant record for `record_ttl` ms, for a holder that renews `lease` ms. `save` keeps it
-- for longer if another holder has a longer lease.
local function keep_record(group, record_ttl, lease)
  if call('PEXPIRE', grant, record_ttl) == 0 then
    -- A renewal must write, because WAIT covers only the writes of its own connection.
    local key = group.is_group and shares or lock
    local left = call('PTTL', key)
    if left > 0 then call('PEXPIRE', key, text(left)) end
  end
  group.covered_end, group.retention = group.now + lease + 1, record_ttl - lease
end

-- Grants `lease` ms to `token`, which holds the lock already or fits. Returns the fence.
local function give(group, token, label, lease)
  if not group.holder then
    call('SET', lock, token, 'PX', lease)
    group.holder = token
  else
    if group.holder ~= token and not group.is_group then open_group(group) end
    lengthen(group, token, lease)
  end
  -- Fences stay text, because formatting a number costs almost as much as a command.
  local last = group.fence or last_fence()
  record(group, last < group.now_us and group.now_us or text(last + 1), label)
  if group.is_group then set_label(token, group.fence, label) end
  return group.fence
end

-- Removes `token` from the holders. Returns whether it was one.
local function leave(group, token)
  if group.holder == token then
    group.holder = false
    return call('DEL', lock) == 1
  end
  if not group.is_group or call('ZREM', shares, token) == 0 then return false end
  try('HDEL', labels, token)
  count(group, token, -1)
  group.ends = nil
  close_if_empty(group)
  return true
end

-- The ms until the first lease ends, which is when a permit may become free without a release.
local function first_lease_left(group)
  local first = group.is_group
    and call('ZRANGE', shares, '0', '+inf', 'BYSCORE', 'LIMIT', '0', '1', 'WITHSCORES')[2]
  return first and math.max(1, first - group.now) or call('PTTL', lock)
end

-- Stores the changes. Grants are published last, so that a refused command leaves none unrecorded.
local function save(group, queue_exists)
  local group_end, stored_end = group.ends, group.stored_end
  if group.is_group then
    for limit, sum in pairs(group.weights) do
      if group.stored_weights[limit] ~= sum then call('ZADD', shares, text(-sum), limit) end
    end
    for limit in pairs(group.stored_weights) do
      if not group.weights[limit] then call('ZREM', shares, limit) end
    end
    group_end = group_end or tonumber(call('ZRANGE', shares, '-1', '-1', 'WITHSCORES')[2])
    if group_end ~= stored_end then
      call('SET', lock, group.holder, 'PXAT', text(group_end))
      -- The margin is a constant, because `fence_retention` may be only seconds. While a slot
      -- moves, share_only.lua renews the lock key alone, and `shares` and `labels` must outlast the
      -- move.
      local group_ttl = text(group_end - group.now + '$FENCE_RETENTION_MS')
      call('PEXPIRE', shares, group_ttl)
      try('PEXPIRE', labels, group_ttl)
      -- A waiting mutex sleeps until the lock key expires, which is now earlier.
      if stored_end and group_end < stored_end then group.needs_hint, group.former_first = true, nil end
    elseif group.new_owner then
      try('PEXPIRE', labels, text(group_end - group.now + '$FENCE_RETENTION_MS'))
    end
  end
  if group.new_owner then
    local left = group.is_group and group_end - group.now or math.max(0, call('PTTL', lock))
    call('SET', grant, group.fence .. group.new_owner, 'PX', text(left + group.retention))
  elseif group.is_group and group.covered_end and group.covered_end < group_end then
    call('PEXPIRE', grant, text(group_end - group.now + group.retention))
  end
  for _, message in ipairs(group.messages) do publish((table.unpack or unpack)(message)) end
  if group.needs_hint and queue_exists and group.holder then
    --#include watchers.lua
    hint_first(math.max(1, first_lease_left(group)), group.former_first)
  end
end
--#file share/list_holders.lua
-- list_holders.lua: defines `list_holders` for inspect.lua. It changes nothing, so it skips expired
-- holders itself. The two keys of group.lua are derived instead of declared, so that an ACL written
-- for mutexes still allows the script.

-- The holders that the error of `caller` needs: the first, those whose permits it waits for, and
-- the oldest.
local function needed_by(caller, holders, permits, least)
  local wanted, limit = string.match(caller, '^~share:(%d+):(%d+):')
  local missing = wanted and permits + wanted - math.min(least, tonumber(limit)) or 0
  local needed, oldest, oldest_fence = {}, 1, math.huge
  local function add(at)
    for field = at, at + 2 do needed[#needed + 1] = holders[field] end
  end
  for at = 1, #holders, 3 do
    if at == 1 or missing > 0 then add(at) end
    missing = missing - (string.match(holders[at], '^~share:(%d+):') or 1)
    local fence = tonumber(string.match(holders[at + 2] or '', '^%d+') or '')
    if fence and fence < oldest_fence then oldest, oldest_fence = at, fence end
  end
  if oldest > #needed and holders[oldest] then add(oldest) end
  return needed
end

-- Returns {count, permits, smallest limit, {token, left ms, "<fence> <label>" or nil, ...}}.
local function list_holders(most, now_us, caller)
  local stem = string.sub(KEYS[4], 1, -#'grant' - 1)
  local shares, labels = stem .. 'shares', stem .. 'labels'
  local now = tonumber(string.sub(now_us, 1, -4))
  local rows = redis.pcall('ZRANGE', shares, '-inf', string.format('%.0f', now - 1), 'BYSCORE', 'WITHSCORES')
  if rows.err then return false end
  local weights = {}
  for at = 1, #rows, 2 do
    local weight, limit = string.match(rows[at], '^~share:(%d+):(%d+):')
    if weight then
      weights[limit] = (weights[limit] or 0) - weight
    else
      weights[rows[at]] = -rows[at + 1]
    end
  end
  local permits, least = 0, nil
  for limit, sum in pairs(weights) do
    if sum > 0 then permits, least = permits + sum, math.min(least or math.huge, tonumber(limit)) end
  end
  if not least then return false end
  local holders, first = {}, #rows / 2
  local live = most > 0 and redis.call('ZRANGE', shares, string.format('%.0f', first),
    string.format('%.0f', first + most - 1), 'WITHSCORES') or {}
  for at = 1, #live, 2 do
    local label = redis.pcall('HGET', labels, live[at])
    holders[#holders + 1] = live[at]
    holders[#holders + 1] = live[at + 1] - now
    holders[#holders + 1] = type(label) == 'string' and label
  end
  if caller then holders = needed_by(caller, holders, permits, least) end
  return { redis.call('ZCARD', shares) - first, permits, least, holders }
end
--#file share/release.lua
-- share/release.lua: release a share, or leave the queue. Admits the waiters that fit then.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] token       owner token of this acquisition
-- ARGV[2] waiter      this acquisition's entry in the queue; absent, '-' or empty: it never queued
-- ARGV[3] record_ttl  ms to which the life of the grant record is cut if the lock becomes free;
--                     absent: it keeps its life
-- returns 1 it was ours and is released, 0 it was not ours (only the queue entry was removed)

--#include keys.lua
local token, own_entry, record_ttl = ARGV[1], ARGV[2] ~= '-' and ARGV[2], ARGV[3]

local holder = try('GET', lock)
local queue_exists = call('EXISTS', queue) == 1
if holder == token and not (queue_exists or own_entry) then
  if record_ttl then try('PEXPIRE', grant, record_ttl) end
  return call('DEL', lock)
end
if type(holder) == 'table' then return holder end

--#include clock.lua
local now_us, failure = read_clock()
local pause_left
if queue_exists and not failure then
  --#include gate.lua
  pause_left, failure = read_pause(now_us)
end
if failure then return failure end

--#include group.lua
local group = load_group(holder, now_us)
local was_ours = leave(group, token)
if own_entry or not was_ours then
  -- This write also makes a replica refuse, instead of answering from stale data.
  local written = try('ZREM', seen, own_entry or '')
  if type(written) == 'table' then return written end
  -- The waiter that leaves may be the one that watches the holders' leases.
  group.needs_hint = call('ZREM', queue, own_entry or '') == 1
end
if queue_exists and not pause_left then
  --#include admit.lua
  admit(group)
end
save(group, queue_exists)
if record_ttl and was_ours and not group.holder then try('PEXPIRE', grant, record_ttl) end
return was_ours and 1 or 0
--#file share/renew.lua
-- share/renew.lua: lengthen or replace the lease of a share, and admit the waiters that fit. Never
-- recreates an expired share.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] token       owner token of the holder
-- ARGV[2] expiry      ms from now
-- ARGV[3] record_ttl  ms for which the grant record is kept
-- ARGV[4] replaces    present: the lease lasts for expiry even if that shortens it
-- ARGV[5] seen_end    optional: the condition for shortening the lease (see stale_cut.lua)
-- returns 1 it lasts for expiry at least, 0 not ours, or the end of a lease that was not shortened

--#include clock.lua
--#include group.lua
--#include role.lua
--#include touch.lua
local token, expiry, record_ttl = ARGV[1], ARGV[2], ARGV[3]

local now_us, failure = read_clock()
failure = failure or touch_record(grant, record_ttl, false) or select(2, read_replication())
if failure then return failure end
local holder = try('GET', lock)
if type(holder) == 'table' then return holder end
local queue_exists, pause_left = call('EXISTS', queue) == 1, nil
if queue_exists then
  --#include gate.lua
  pause_left, failure = read_pause(now_us)
  if failure then return failure end
end

local group = load_group(holder, now_us)
local is_ours, lease_end = holds(group, token), nil
if is_ours then keep_record(group, record_ttl, expiry) end
if is_ours and not ARGV[4] then
  lengthen(group, token, expiry)
elseif is_ours then
  --#include stale_cut.lua
  local left = group.is_group and call('ZSCORE', shares, token) - group.now - 1 or call('PTTL', lock)
  lease_end = unseen_end(ARGV[5], left, expiry)
  if not lease_end then replace_lease(group, token, expiry) end
end
if queue_exists and not pause_left then
  --#include admit.lua
  admit(group)
end
save(group, queue_exists)
return lease_end or is_ours and 1 or 0
--#file share/restore.lua
-- share/restore.lua: a valid holder restores its share during the failover pause, whatever the
-- limit. It proves nothing about other holders, so it never ends the pause for the lock.
--
-- KEYS    lock, queue, seen, grant, era, shown (see keys.lua and era.lua), then shares, labels
-- ARGV[1] to ARGV[6] as in the mutex's restore.lua
-- returns 1 it lasts for expiry at least, 0 not ours

--#include clock.lua
--#include era.lua
--#include group.lua
--#include stale_entries.lua
--#include touch.lua
local token, expiry, record_ttl, own_fence = ARGV[1], ARGV[2], ARGV[4], tonumber(ARGV[5])

local now_us, failure = read_clock()
if failure then return failure end
local holder = try('GET', lock)
failure = touch_record(grant, record_ttl, false) or type(holder) == 'table' and holder
if failure then return failure end
local queue_exists = call('EXISTS', queue) == 1
local left, pause, history, refusal = server_pause(KEYS[5], now_us)
if refusal then return refusal end
local group = load_group(holder, now_us)

local function restore()
  if holds(group, token) then
    keep_record(group, record_ttl, expiry)
    lengthen(group, token, expiry)
    return true
  end
  -- If a mutex has restored this lock, no share can have been valid beside it.
  if not (left and left > 0 and history == ARGV[6]) or try('GET', KEYS[6]) == pause then return false end
  local fence, granted = last_fence()
  -- Later shares come and go beside this one. Only a later exclusive grant shows that it has ended.
  local was_shared = string.find(granted, SHARE) or string.sub(granted, 1, #GROUP) == GROUP
  if tonumber(fence) > own_fence and not was_shared then return false end
  if group.holder and not group.is_group and not string.find(holder, SHARE) then
    -- The server has missed the release of this mutex, or of the reservation for a polling one. Any
    -- other value is a foreign lock, which stays.
    if not (is_reserved(holder) or granted == holder) then return false end
    group.holder = false
  end
  if not group.is_group then open_group(group) end
  lengthen(group, token, expiry)
  set_label(token, ARGV[5], label_of(ARGV[3], token))
  record(group, text(math.max(tonumber(fence), own_fence)))
  remove_entries(token)
  return true
end

local is_ours = restore()
save(group, queue_exists)
return is_ours and 1 or 0
--#file share/share_only.lua
-- share_only.lua: a share's requests with the lock key alone, while its cluster slot moves. Only a
-- sole share is granted or released.
--
-- KEYS[1] and ARGV[1] to ARGV[4] as in lock_only.lua
-- returns what that script returns

local group = redis.pcall('GET', KEYS[1])
if type(group) == 'string' and string.sub(group, 1, 7) == '~group:' and ARGV[1] ~= 'acquire' then
  if ARGV[1] ~= 'renew' and ARGV[1] ~= 'extend' then
    return redis.error_reply('TRYAGAIN the holders of a shared lock cannot change while its slot moves')
  end
  -- The "!" makes group.lua lengthen all leases to the key's TTL, since it cannot tell whose it is.
  local lasts = math.max(redis.call('PTTL', KEYS[1]), tonumber(ARGV[3]))
  local marked = string.match(group, '^[^!]*') .. '!'
  local set = redis.pcall('SET', KEYS[1], marked, 'PX', string.format('%.0f', lasts))
  return set.err and set or 1
end
--#script lock_only.lua
--#file share/skip_pause.lua
-- share/skip_pause.lua: takes or adopts a share during the failover pause, for
-- after_failover=grant_at_once. The holders that the server shows still count. It overtakes the
-- waiters and admits none, because those may want the pause.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] to ARGV[4] as in the mutex's acquire.lua
-- ARGV[5] waiter  this acquisition's entry in the queue; empty: it has none
-- ARGV[6] giver   the owner token whose place it takes; absent: it takes a new share
-- returns what lock_only.lua returns for `acquire`

--#include clock.lua
--#include group.lua
--#include role.lua
local token, expiry, record_ttl = ARGV[1], ARGV[2], ARGV[4]
local own_entry, giver = ARGV[5], ARGV[6]

local now_us, failure = read_clock()
failure = failure or select(2, read_replication())
if failure then return failure end
local holder = try('GET', lock)
if type(holder) == 'table' then return holder end

local group = load_group(holder, now_us)
group.retention = record_ttl - expiry
local has_room
if giver then has_room = holds(group, giver) else has_room = fits(group, token) end
if not (has_room or holds(group, token)) then
  save(group, false)
  return { now_us, first_lease_left(group), 0, 1 }
end

if group.holder == giver then group.holder = false end
-- The new token enters first, so that the group is never empty.
local fence = give(group, token, label_of(ARGV[3], token), expiry)
if giver and giver ~= token then leave(group, giver) end
-- Otherwise the entry would get a second grant after the pause.
call('ZREM', queue, own_entry)
call('ZREM', seen, own_entry)
save(group, false)
return fence
--#file calls.lua
-- calls.lua: the two ways to run a command. `call` ends the script on an error, and `try` returns
-- the error as a table. A function that can fail returns that table as its last value, `failure`.

local call, try = redis.call, redis.pcall
--#file channel_of.lua
-- channel_of.lua: which process a waiter belongs to.

-- Returns "-<window ms>" for a polling waiter, and nil for a malformed entry.
local function channel_of(waiter)
  local _, _, _, channel = string.match(waiter, '$QUEUE_ENTRY')
  return channel
end
--#file clock.lua
-- clock.lua: the server's time.

-- Returns the time in us as a string of sixteen digits, because Lua drops digits when it formats so
-- large a number. Such times can be compared as text.
local function read_clock()
  local time = redis.pcall('TIME')
  if time.err then return nil, redis.error_reply('ERR scripts may not call TIME: ' .. time.err) end
  return time[1] .. (#time[2] == 6 and time[2] or string.sub('00000' .. time[2], -6))
end
--#file enqueue.lua
-- enqueue.lua: the end of an acquire that was not granted.

--#include keys.lua

-- Adds `own_entry`, if there is one, with `score`. Returns 1 if it is new, and otherwise 0.
local function enqueue(own_entry, window, score, now_us)
  -- Without an entry this is a write without effect, so that a replica refuses.
  local added = own_entry and try('ZADD', queue, 'NX', score, own_entry) or try('ZREM', seen, '')
  if type(added) == 'table' then return nil, added end
  if own_entry and window ~= '0' then
    local now_ms = string.sub(now_us, 1, -4)
    call('ZREMRANGEBYSCORE', seen, '-inf', string.format('%.0f', now_ms - QUEUE_KEPT_MS))
    call('ZADD', seen, string.format('%.0f', now_ms + window), own_entry)
    call('PEXPIRE', seen, QUEUE_KEPT_MS)
  end
  return added
end

-- Queues a new waiter, and returns its reply.
local function begin_waiting(own_entry, window, queue_has_ttl, pause_left, now_us)
  local _, failure = enqueue(own_entry, window, now_us, now_us)
  if failure then return failure end
  if own_entry and not queue_has_ttl then call('PEXPIRE', queue, QUEUE_KEPT_MS) end
  return pause_left and { now_us, pause_left, 0, 0, pause_left } or '-' .. now_us
end
--#file fence.lua
-- fence.lua: records a grant, and chooses its fencing token.

-- Stores `record`, which begins with `now_us`, at `key` for `record_ttl` ms. Returns the fence:
-- `now_us`, or the last fence plus one if that is greater.
local function next_fence(key, now_us, record, record_ttl)
  local last = redis.pcall('SET', key, record, 'PX', record_ttl, 'GET')
  -- Compared as text: both begin with sixteen digits, and only `last` has more text after them.
  if last and (type(last) == 'table' or last >= now_us) then
    -- If the old value has another type, or does not begin with a fence, it is just overwritten.
    last = type(last) == 'string' and string.match(last, '^%d+ ')
    local fence = last and #last == 17 and string.format('%.0f', last + 1) or now_us
    redis.call('SET', key, fence .. string.sub(record, 17), 'PX', record_ttl)
    return fence
  end
  return now_us
end
--#file hint_all.lua
-- hint_all.lua: for a waiter that has queued before and finds the queue empty, which means that the
-- server has lost its data.

--#include channel_of.lua
--#include publish.lua

-- Tells the waiters of every process to queue again.
local function hint_all(own_entry)
  -- In a cluster each slot has channels of its own.
  local slot = string.match(channel_of(own_entry) or '', '^redismutex:{%d+}:')
  local channels = try('PUBSUB', slot and 'SHARDCHANNELS' or 'CHANNELS', (slot or 'redismutex:') .. '*')
  for _, channel in ipairs(channels) do publish(channel, '0') end
end
--#file keep_waiting.lua
-- keep_waiting.lua: answers a waiter that has queued before, and asks again.

--#include enqueue.lua
--#include place.lua
--#include requeue.lua

-- Returns the busy reply. `left` is the time until the lock may become free without a release.
local function keep_waiting(own_entry, window, ticket, holder, left, pause_left, now_us)
  local score = old_score(own_entry, ticket, now_us)
  local added, failure = enqueue(own_entry, window, score, now_us)
  if failure then return failure end
  local size = call('ZCARD', queue)
  -- A longer TTL says that the queue has a bookmark (see watchers.lua).
  if size > 20 and call('PTTL', queue) > tonumber(QUEUE_KEPT_MS) then
    -- If the clock was set back, even a new ticket may be below it. The second request notices.
    local head = added == 0 and call('ZRANGE', queue, '0', '0')[1]
    if not head or channel_of(head) ~= channel_of(own_entry) then lower_bookmark(score) end
  else
    call('PEXPIRE', queue, QUEUE_KEPT_MS)
  end
  if added == 1 and size == 1 then
    --#include hint_all.lua
    hint_all(own_entry)
  end

  local rank, foreign = call('ZRANK', queue, own_entry), 0
  if rank > 1 then rank = bury_dead(own_entry) end
  -- Some waiters advance the bookmark, so that a holder finds little to search.
  if added == 0 and rank > 0 and rank % 32 == 0 then
    --#include watchers.lua
    watchers(nil, 100)
  end
  if pause_left then return { now_us, math.max(left, pause_left), place_of(own_entry, rank), 0, pause_left } end
  --#include publish.lua
  -- An ACL may refuse a script's PUBLISH, and so does a sharded service behind one address. The
  -- channel of this test has no subscriber.
  if window == '0' and type(publish((channel_of(own_entry) or '') .. ':test')) == 'table' then
    foreign = 2
  elseif rank <= 2 then
    --#include last_grant.lua
    if select(2, last_grant()) ~= holder then foreign = 1 end
  end
  return { now_us, left, place_of(own_entry, rank), foreign }
end
--#file keys.lua
-- keys.lua: the keys of a lock, and the formats of their contents.
--
-- KEYS[1] lock    the lock record: a string, the owner token of the holder
-- KEYS[2] queue   sorted set: waiter -> ticket (server time in us at first arrival)
-- KEYS[3] seen    sorted set: waiter that polls -> server time in ms until which it counts as alive
--                 (and "~bookmark": see watchers.lua)
-- KEYS[4] grant   string: the last grant, "<fence> <length of token> <token><label>"
--
-- A queue entry is "<expiry ms> <expiry + fence retention ms> <length of token> <channel> <id>
-- <token><label>". A polling waiter has "-<window ms>" as its channel. The digits of <id> before
-- its last 14 are the waiter's block time in seconds; without them it has no limit.

--#include calls.lua
local lock, queue, seen, grant = KEYS[1], KEYS[2], KEYS[3], KEYS[4]

-- The TTL of `queue` and `seen`. It is longer than any live waiter sleeps between two attempts.
local QUEUE_KEPT_MS = '120000'
-- After this long in the queue, a waiter has read the holder's TTL and sleeps until it ends.
local SLOW_US = 250000
--#file last_grant.lua
-- last_grant.lua: reads the grant record.

--#include keys.lua

-- Returns the fence, the token and the label, or nil without a record.
local function last_grant()
  local record = try('GET', grant)
  local fence, length, named = string.match(type(record) == 'string' and record or '', '$GRANT_RECORD(.*)')
  if fence then return fence, string.sub(named, 1, length), string.sub(named, length + 1) end
end
--#file listener.lua
-- listener.lua: whether a waiter's process is connected.

--#include keys.lua
--#include publish.lua

-- Whether `channel` has a subscriber on this server. The table `known` remembers the answers.
local function has_listener(channel, known)
  if known[channel] == nil then
    local count = try('PUBSUB', string.find(channel, '{', 1, true) and 'SHARDNUMSUB' or 'NUMSUB', channel)[2]
    -- If PUBSUB is refused, PUBLISH counts the subscribers.
    known[channel] = (count or publish(channel)) ~= 0
    -- If the process is connected to a demoted primary, replication brings it this hint.
    if not known[channel] then publish(channel, '0') end
  end
  return known[channel]
end
--#file live_waiter.lua
-- live_waiter.lua: decides whether a waiter is alive.

--#include keys.lua
--#include listener.lua

-- Returns nil for a dead waiter. Otherwise returns its token, the lease to give it, and the other
-- fields of its entry. A polling waiter has no `id`, because it gets no message: the lock is only
-- reserved until its next poll is overdue. `known` is for `has_listener`.
local function live_waiter(waiter, waited_us, now_us, known)
  local lease, record_ttl, length, channel, id, named = string.match(waiter, '$QUEUE_ENTRY(.*)')
  if not channel then return end
  -- The name of a real channel is longer, which saves each hand-off a call.
  local token, window = string.sub(named, 1, length), #channel < 20 and string.match(channel, '^-(%d+)')
  if window then
    local left = (call('ZSCORE', seen, waiter) or 0) - string.sub(now_us, 1, -4)
    if left <= 0 then
      call('ZREM', seen, waiter)
      return
    end
    -- `left` is too long if the clock was set back. The entry stays in `seen`, so that the next
    -- poll recognises the reservation and starts the lease.
    left = math.min(left, tonumber(window))
    return token, string.format('%.0f', left), record_ttl - lease + left, length, channel, nil, named
  end
  local is_alive = has_listener(channel, known)
  if waited_us > SLOW_US then
    --#include overdue.lua
    if is_overdue(id, waited_us) then
      -- If the waiter is alive after all, this hint makes it ask again.
      publish(channel, '0', id, length, token)
      return
    end
  end
  if is_alive then return token, lease, record_ttl, length, channel, id, named end
end
--#file overdue.lua
-- overdue.lua: recognises the waiter of a vanished host, whose subscription may still stand.

-- Whether the block time in `id` ended over a second ago. A live waiter would have left the queue.
local function is_overdue(id, waited_us)
  -- The id is cut as text, because it has more digits than a Lua number keeps.
  return #id > 14 and waited_us > (string.sub(id, 1, -15) + 1) * 1000000
end
--#file place.lua
-- place.lua: the place of the caller's `own_entry`, which decides how long it sleeps.
--
-- Two numbers say how far back a waiter is:
--   rank   how many entries are ahead of it in the queue
--   place  how many turns it lets pass after the holder's lease has ended, before it asks. This is
--          its rank, or less if it has to stand in for the processes ahead, which may have died
--
-- A constant of one function stands inside it, where it costs the closure no upvalue.

--#include keys.lua
--#include channel_of.lua

-- How many waiters at the head of the queue may be watching for the end of the holder's lease.
local HEAD_SIZE = 10
-- HEAD_SIZE - 1, as the string that ZRANGE takes.
local HEAD_LAST_RANK = '9'

-- Removes the waiters of dead processes from the head of the queue, and returns the rank of
-- `own_entry`. Nothing else removes them while the lock is held, and live waiters would wrongly
-- rely on them to notice the holder's death.
local function bury_dead(own_entry)
  --#include listener.lua
  -- Each removal brings other waiters to the head. The limit keeps a long queue of dead ones from
  -- blocking the server, and the next request goes on.
  local MOST_PASSES = 10
  local known = { [channel_of(own_entry) or ''] = true }
  for _ = 1, MOST_PASSES do
    local has_removed = false
    for _, waiter in ipairs(call('ZRANGE', queue, '0', HEAD_LAST_RANK)) do
      local channel = channel_of(waiter)
      -- A channel that begins with "-" stands for a waiter that polls, and never has a listener.
      local should_listen = channel and string.sub(channel, 1, 1) ~= '-'
      if should_listen and not has_listener(channel, known) then
        call('ZREM', queue, waiter)
        has_removed = true
      end
    end
    if not has_removed then break end
  end
  return call('ZRANK', queue, own_entry)
end

-- Returns the place of `own_entry`. All waiters of a process die together, so the first one of each
-- process counts only the other processes ahead. Every other waiter has its `rank` as its place.
local function place_of(own_entry, rank)
  -- Below this rank, there are as many processes ahead as entries.
  local FIRST_RANK_TO_COUNT = 2
  -- With this many other processes ahead, the caller need not stand in for them.
  local ENOUGH_PROCESSES = 4
  if rank < FIRST_RANK_TO_COUNT then return rank end

  -- Step 1: count the other processes at the head, unless the caller's own is among them.
  local own_channel = channel_of(own_entry)
  local is_counted = {}
  local processes = 0
  for _, waiter in ipairs(call('ZRANGE', queue, '0', HEAD_LAST_RANK)) do
    if waiter == own_entry then break end
    local channel = channel_of(waiter)
    if channel == own_channel then return rank end
    if channel and not is_counted[channel] then
      is_counted[channel] = true
      processes = processes + 1
    end
  end

  -- Step 2: behind the head, look for the caller's own process among the entries directly ahead.
  local first_rank = math.max(HEAD_SIZE, rank - HEAD_SIZE)
  if first_rank < rank then
    local from, to = string.format('%.0f', first_rank), string.format('%.0f', rank - 1)
    for _, waiter in ipairs(call('ZRANGE', queue, from, to)) do
      if channel_of(waiter) == own_channel then return rank end
    end
  end

  if processes >= ENOUGH_PROCESSES then return rank end
  return processes
end
--#file publish.lua
-- publish.lua: sends a waiter its grant, or a hint.
--
-- A message is "<id> <time us> <fence> <ms> <length of token> <token><lock>".
-- With `now_us` and `fence`, a message grants the lock for `ms`. Without them it is a hint to ask
-- again in `ms`. A hint without `id` is for all waiters of the lock in that process. Without `ms`
-- the message names no lock, so waiters ignore it.

--#include keys.lua

-- Returns the number of subscribers, or a failure.
local function publish(channel, ms, id, length, token, now_us, fence)
  return try(string.find(channel, '{', 1, true) and 'SPUBLISH' or 'PUBLISH', channel,
    (id or '0') .. ' ' .. (now_us or '0') .. ' ' .. (fence or '0') .. ' ' .. (ms or '0') .. ' '
      .. (length or '0') .. ' ' .. (token or '') .. (ms and lock or ''))
end
--#file raise_fence.lua
-- raise_fence.lua: tells a server of a quorum the holder's fence, which may come from the faster
-- clock of another server. The next grant's fence is then greater, whichever majority makes it.

--#include calls.lua

-- Raises the number in the grant record at `key` to `fence`, and keeps its owner and its TTL.
-- Creates no record, and ignores errors, because the release must go on.
local function raise_fence(key, fence)
  local record = try('GET', key)
  local recorded = type(record) == 'string' and string.match(record, '$GRANT_RECORD')
  if not recorded or tonumber(recorded) >= tonumber(fence) then return end
  -- KEEPTTL would leave a record without a TTL if it expired in between.
  local ttl = try('PTTL', key)
  if type(ttl) ~= 'number' or ttl <= 0 then return end
  ttl = string.format('%.0f', ttl)
  -- A server at maxmemory accepts SET only after another write of the script.
  try('PEXPIRE', key, ttl)
  try('SET', key, fence .. string.sub(record, #recorded + 1), 'PX', ttl)
end
--#file release_unawaited.lua
-- release_unawaited.lua: lets a holder's last record release its lock too, unless somebody waits.
-- A hand-off needs the failover check of release.lua, so the holder then sends that script next.

-- Returns the reply of a script that has written its record: 2 if the lock is released, else 1.
-- `record_ttl` is as in release.lua. Without it, the holder has not asked for the release.
local function release_unawaited(lock, queue, grant, token, record_ttl)
  if not record_ttl or redis.pcall('GET', lock) ~= token then return 1 end
  if redis.pcall('ZCARD', queue) ~= 0 then return 1 end
  redis.pcall('PEXPIRE', grant, record_ttl)
  return redis.pcall('DEL', lock) == 1 and 2 or 1
end
--#file requeue.lua
-- requeue.lua: a waiter that queues again, as after a failover, keeps its position.

--#include keys.lua
--#include overdue.lua

-- The score for the entry `own_entry`, whose earlier score was `ticket`.
local function old_score(own_entry, ticket, now_us)
  local _, _, _, _, id = string.match(own_entry, '$QUEUE_ENTRY')
  -- The caller is alive. If this server's clock is ahead, every hand-off would skip its old score.
  return ticket < now_us and not (id and is_overdue(id, now_us - ticket)) and ticket or now_us
end

-- Keeps the bookmark of watchers.lua true after an entry was queued with `score`.
local function lower_bookmark(score)
  try('ZADD', seen, 'XX', 'LT', score, '~bookmark')
end
--#file role.lua
-- role.lua: refuses a request at a replica, even one that is writable (`replica-read-only no`).

-- Returns the reply to INFO replication, or '' if INFO is denied.
local function read_replication()
  local info = redis.pcall('INFO', 'replication')
  if type(info) ~= 'string' then return '' end
  if string.find(info, 'role:slave', 1, true) then
    return nil, redis.error_reply('READONLY this server is a replica')
  end
  return info
end
--#file stale_cut.lua
-- stale_cut.lua: keeps a late copy of an extension from shortening a later one.

-- A request with `seen_end` shortens a lease only if that still ends then, in ms of the server's
-- time. Otherwise this returns the lease's end, with which a client that still waits asks again.
local function unseen_end(seen_end, left, expiry)
  if not seen_end or left <= tonumber(expiry) then return end
  --#include clock.lua
  local now_us = read_clock()
  local lease_end = now_us and string.sub(now_us, 1, -4) + left
  -- TIME and PTTL read the clock a moment apart.
  if lease_end and math.abs(lease_end - seen_end) > 2 then return lease_end end
end
--#file touch.lua
-- touch.lua: the first write of a holder's request. It makes a replica refuse instead of answering
-- from stale data, and a server at maxmemory accept the writes that follow.

--#include calls.lua

-- Keeps the grant record at `key` for `record_ttl` ms if it `is_ours`. Another holder's record
-- keeps its TTL, since it has to outlive that holder's lease. Returns a failure or nil.
local function touch_record(key, record_ttl, is_ours)
  local left = not is_ours and try('PTTL', key)
  if type(left) == 'number' and left > 0 then record_ttl = string.format('%.0f', left) end
  local written = try('PEXPIRE', key, record_ttl)
  if type(written) == 'table' then return written end
end
--#file watchers.lua
-- watchers.lua: finds the waiters that wake at the end of the holder's lease: the first of each of
-- two processes, because the waiters of a process die together.
--
-- One process may have thousands of waiters at the head, so the search leaves a bookmark in `seen`:
-- all entries with a ticket below the score of "~bookmark" belong to one process. Removing entries
-- keeps that true, and a waiter that queues with an old ticket lowers the score (requeue.lua).
-- The search doubles the queue's TTL, and the bookmark counts only while that is longer than usual.
-- The scripts of 2.11 expect the same.

--#include keys.lua
--#include channel_of.lua
--#include publish.lua

-- Returns the first entry, the first entry of another process, and the rank of that. It stops at
-- the first entry if its channel is `former_first`, and after about `most` entries beyond the first
-- page and the bookmark. Its steps are not functions, because each would cost a closure per call.
local function watchers(former_first, most)
  local FIRST_PAGE, LONGEST_PAGE = 10, 500

  -- Step 1: search the first page, which is enough for most queues.
  local page = try('ZRANGE', queue, '0', '9')
  -- ZRANGE fails in a migrating slot if the queue was just emptied: its key counts as moved.
  if page.err then return end
  if #page < 2 then try('ZREM', seen, '~bookmark') end
  local first, first_channel
  for at, waiter in ipairs(page) do
    local channel = channel_of(waiter)
    if channel and channel ~= first_channel then
      if first then return first, waiter, at - 1 end
      if channel == former_first then return waiter end
      first, first_channel = waiter, channel
    end
  end
  if #page < FIRST_PAGE or not first then return first end

  -- Step 2: one process fills that page, so skip its entries below the bookmark.
  -- `rank` is that of the first entry that may belong to another process.
  local rank = FIRST_PAGE
  local bookmark = call('PTTL', queue) > tonumber(QUEUE_KEPT_MS)
    and try('ZSCORE', seen, '~bookmark')
  if type(bookmark) == 'string' then
    local at_bookmark = call('ZRANGE', queue, bookmark, '+inf', 'BYSCORE', 'LIMIT', '0', '1')[1]
    if not at_bookmark then return first end
    rank = math.max(rank, call('ZRANK', queue, at_bookmark))
  end

  -- Step 3: search on in pages that start small, since few entries usually follow a bookmark.
  local next_size = 2
  local rank_limit = rank + most
  local last_read, second
  -- A plain search for this field is cheaper than parsing each entry.
  local first_channel_field = ' ' .. first_channel .. ' '
  repeat
    local size = next_size
    local page_end = string.format('%.0f', rank + size - 1)
    page = call('ZRANGE', queue, string.format('%.0f', rank), page_end)
    for _, waiter in ipairs(page) do
      last_read = waiter
      if not string.find(waiter, first_channel_field, 1, true) and channel_of(waiter) then
        second = waiter
        break
      end
      rank = rank + 1
    end
    next_size = math.min(4 * size, LONGEST_PAGE)
  until second or #page < size or rank >= rank_limit

  -- Step 4: leave the bookmark, except after a short search, which is cheaper to repeat.
  if last_read and rank > 2 * FIRST_PAGE then
    -- The doubled TTL makes a bookmark count, so it is set only if the server has stored this one.
    if type(try('ZADD', seen, call('ZSCORE', queue, last_read), '~bookmark')) == 'number' then
      call('PEXPIRE', seen, QUEUE_KEPT_MS)
      call('PEXPIRE', queue, string.format('%.0f', 2 * QUEUE_KEPT_MS))
    end
  end
  return first, second, rank
end

-- Tells the watchers that the holder's lease ends in `left` ms, so that they wake then.
-- `former_first` is the channel of the process that was first before, and is passed only if the
-- lease ends no earlier than before. If that process is still first, the second needs no message.
local function hint_first(left, former_first)
  -- The search is limited, so that it does not block the server. The next one goes on from there.
  local first, second = watchers(former_first, 10000)
  left = string.format('%.0f', left)
  for _, waiter in ipairs({ first, second }) do
    local _, _, token_length, channel, id, rest = string.match(waiter, '$QUEUE_ENTRY(.*)')
    -- A channel that begins with "-" stands for a waiter that polls, and gets no messages.
    if string.sub(channel, 1, 1) ~= '-' then
      publish(channel, left, id, token_length, string.sub(rest, 1, token_length))
    end
  end
end
